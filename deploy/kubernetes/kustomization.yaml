# Follow the setup steps in ../README.md, then run: kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: orchestra
resources:
  - namespace.yaml
  - network-policy.yaml
  - silo.yaml
  - agent.yaml
  - gateway.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: orchestra
    includeTemplates: true
images:
  - name: orchestra
    newName: orchestra
    newTag: 0.1.0
# Each generated name ends with a content hash, so a change triggers a rolling restart of the nodes that use it.
configMapGenerator:
  - name: orchestra
    envs: [orchestra.env]
secretGenerator:
  # Before you change ORCHESTRA_CLUSTER_SECRET, read "Change the cluster secret" in ../README.md.
  - name: orchestra
    envs: [secret.env]
  # Only the agent workers receive the keys of model providers.
  - name: model
    envs: [model.env]
