// Package kuberole has the Kubernetes Role that "holdfast schema" prints, and that package kubelock is tested with.
package kuberole

// Manifest is the YAML manifest of a Role with the permissions that the store needs.
const Manifest = `# Apply this Role in the namespace of the locks, then bind it to your service account:
#   kubectl create rolebinding holdfast --role=holdfast --serviceaccount=NAMESPACE:NAME
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, patch, delete]
`
