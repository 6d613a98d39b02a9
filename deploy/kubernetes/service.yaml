# Apply this file together with either replicas.yaml or cluster.yaml. See deploy/README.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfastd
---
apiVersion: v1
kind: Service
metadata:
  name: holdfastd
spec:
  selector:
    app.kubernetes.io/name: holdfastd
  ports:
    - {name: https, port: 4653, targetPort: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfastd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfastd
