{{- range $name, $site := .Values.sites }}
{{- $namespace := printf "%s-site-%s" $.Release.Namespace $name }}
{{- if gt (len $namespace) 63 }}
{{- fail (printf "the name of site %s is too long: its namespace %s would have more than 63 characters" $name $namespace) }}
{{- end }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace | quote }}
  annotations:
    # Its placements say that the site has those guests. They must outlast a slip in the values.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
---
apiVersion: hearth.internal/v1alpha1
kind: Site
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace | quote }}
  {{- with $site.labels }}
  labels: {{ toJson . }}
  {{- end }}
# Both keys are always given. Helm's server-side apply turns a spec that has lost its last key into null.
spec:
  cordoned: {{ $site.cordoned | default false }}
  lost: {{ $site.lost | default false }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: hearth-operator
  namespace: {{ $namespace | quote }}
automountServiceAccountToken: false
---
# The operator reads its orders and answers them. It can change neither those nor its site's labels.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: hearth-operator
  namespace: {{ $namespace | quote }}
rules:
  - apiGroups: [hearth.internal]
    resources: [sites, placements]
    verbs: [list, watch]
  - apiGroups: [hearth.internal]
    resources: [sites/status, placements/status]
    verbs: [update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [hearth-operator]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  {{- with $.Values.userDataSecrets }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson . }}
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hearth-operator
  namespace: {{ $namespace | quote }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hearth-operator}
subjects:
  - {kind: ServiceAccount, name: hearth-operator, namespace: {{ $namespace | quote }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hearth-placer
  namespace: {{ $namespace | quote }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{ $.Release.Namespace }}-placer-at-site"}
subjects:
  - {kind: ServiceAccount, name: hearth-placer, namespace: {{ $.Release.Namespace | quote }}}
{{- end }}
