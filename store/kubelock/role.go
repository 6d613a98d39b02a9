package kubelock

// Role is the YAML manifest of a Role with the permissions that the store needs, as "holdfast schema" prints it.
const Role = `# Apply this Role in the namespace of the locks, then bind it to your service account:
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
