# A three-node cluster. See docs/operations/kubernetes.md for instructions.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: relais

resources: [access.yaml, services.yaml, nodes.yaml]

configMapGenerator:
  - name: relais-prepare
    files: [prepare.sh]

# Build deploy/container/Dockerfile, and put your registry's name here.
images:
  - name: relais
    newName: registry.example.com/relais
    newTag: 0.10.0
