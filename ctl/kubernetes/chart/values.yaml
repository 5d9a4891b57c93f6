# The sites, by name. Each gets the namespace RELEASE-NAMESPACE-site-NAME, a Site in it, and an account for its operator.
#
# sites:
#   oslo:
#     labels: {region: north}
#   bergen:
#     cordoned: true    # gets no new guests
#   tromso:
#     lost: true        # its boards are off for good
sites: {}

# The names of the Secrets that guests name in `userDataSecretRef`. Each site's operator may read these in its own
# namespace, and no others.
userDataSecrets: []

placer:
  # The image of `scripts/package server`, or one whose entry point is hearth-operator. Without one, the chart only
  # creates the placer's account, and you run `hearth-operator placer` wherever you like.
  image: ""
  # The image of `scripts/package server` needs {kubernetes.io/arch: arm64} if there are other nodes.
  nodeSelector: {}
  # All but one stand by.
  replicas: 2
  # Further options, such as ["--replace-after-seconds", "600"].
  args: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
