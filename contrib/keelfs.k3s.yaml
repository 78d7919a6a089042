# The storage class `keelfs` for k3s: see docs/kubernetes.md.
#
# k3s restores the settings of its own local-path-provisioner at each start. So this file runs a second instance of that program,
# which shares only the service account with the first.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: keelfs
  annotations:
    # Kubernetes refuses volumes of the type `local`, which the class of k3s uses, unless they are tied to a machine.
    defaultVolumeType: hostPath
provisioner: keelfs/local-path
reclaimPolicy: Delete
---
# The provisioner lets the kubelet create a volume's directory if it is missing. On a machine without keelfs, a pod would then
# write to the local disk. With this policy, the pod does not start there.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: keelfs-volumes}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [persistentvolumes]}
  matchConditions:
    - name: is-of-keelfs
      expression: object.spec.?storageClassName.orValue("") == "keelfs" && has(object.spec.hostPath)
  reinvocationPolicy: Never
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: '[JSONPatch{op: "add", path: "/spec/hostPath/type", value: "Directory"}]'
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: keelfs-volumes}
spec: {policyName: keelfs-volumes}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: keelfs-provisioner, namespace: kube-system}
data:
  config.json: |
    {"sharedFileSystemPath": "/srv/shared/claims"}
  setup: |
    set -eu
    claims=${VOL_DIR%/*}
    # A local disk would accept the directory and the attribute too.
    if ! grep -qF " $claims fuse.keelfs " /proc/mounts; then
        echo "cannot create $VOL_DIR: keelfs is not mounted there on this machine" >&2
        exit 1
    fi
    # A pod may run as any user, so only the parent can keep the users of the hosts out.
    chmod u=rwx,go= "$claims"
    mkdir -p "$VOL_DIR"
    chmod a=rwx "$VOL_DIR"
    # This waits for the cluster also with write-behind, so no sync follows.
    setfattr -n keelfs.quota -v "$VOL_SIZE_BYTES" "$VOL_DIR"
  teardown: |
    set -eu
    claims=${VOL_DIR%/*}
    # Otherwise Kubernetes would forget a volume whose files remain.
    if ! grep -qF " $claims fuse.keelfs " /proc/mounts; then
        echo "cannot delete $VOL_DIR: keelfs is not mounted there on this machine" >&2
        exit 1
    fi
    rm -rf -- "$VOL_DIR"
  helperPod.yaml: |
    apiVersion: v1
    kind: Pod
    metadata: {name: keelfs}
    spec:
      containers:
        # The provisioner copies the log of the container with this name.
        - name: helper-pod
          image: rancher/mirrored-library-busybox:1.36.1
          securityContext:
            # keelfs demands this for a change of a quota, so that root in an ordinary pod cannot lift its own.
            capabilities: {add: [SYS_ADMIN]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keelfs-provisioner, namespace: kube-system}
spec:
  # The program elects no leader, so two pods must not overlap.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: keelfs-provisioner}
  template:
    metadata:
      labels: {app: keelfs-provisioner}
    spec:
      serviceAccountName: local-path-provisioner-service-account
      containers:
        - name: provisioner
          image: rancher/local-path-provisioner:v0.0.37
          command:
            - local-path-provisioner
            - start
            - --provisioner-name=keelfs/local-path
            - --namespace=kube-system
            - --configmap-name=keelfs-provisioner
            # For the capability of the helper pod. Releases before 0.0.36 neither need nor know this flag.
            - --allow-unsafe-helper-pod-template
