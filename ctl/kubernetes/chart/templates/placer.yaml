apiVersion: v1
kind: ServiceAccount
metadata:
  name: hearth-placer
  namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: hearth-placer
  namespace: {{ .Release.Namespace | quote }}
rules:
  # It patches a finalizer and two annotations.
  - apiGroups: [hearth.internal]
    resources: [guests, guestservices]
    verbs: [list, watch, patch]
  - apiGroups: [hearth.internal]
    resources: [guests/status, guestservices/status]
    verbs: [update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [hearth-placer]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hearth-placer
  namespace: {{ .Release.Namespace | quote }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hearth-placer}
subjects:
  - {kind: ServiceAccount, name: hearth-placer, namespace: {{ .Release.Namespace | quote }}}
---
# One watch for each kind covers all sites, and that takes a right in all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "{{ .Release.Namespace }}-placer"
rules:
  - apiGroups: [hearth.internal]
    resources: [sites, placements]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [hearth-operator]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "{{ .Release.Namespace }}-placer"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{ .Release.Namespace }}-placer"}
subjects:
  - {kind: ServiceAccount, name: hearth-placer, namespace: {{ .Release.Namespace | quote }}}
---
# This is bound in each site's namespace, and nowhere else.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "{{ .Release.Namespace }}-placer-at-site"
rules:
  - apiGroups: [hearth.internal]
    resources: [placements]
    verbs: [create, update, patch, delete]
  - apiGroups: [hearth.internal]
    resources: [sites/status]
    verbs: [update]
{{- if .Values.placer.image }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hearth-placer
  namespace: {{ .Release.Namespace | quote }}
spec:
  replicas: {{ .Values.placer.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: hearth-placer}
  template:
    metadata:
      labels: {app.kubernetes.io/name: hearth-placer}
    spec:
      serviceAccountName: hearth-placer
      {{- with .Values.placer.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: placer
          image: {{ .Values.placer.image | quote }}
          args: {{ concat (list "placer" "--fleet" .Release.Namespace) .Values.placer.args | toJson }}
          resources: {{ toJson .Values.placer.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
{{- end }}
