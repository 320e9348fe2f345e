# Set the image below, create the Secret freecloud-join, then run `kubectl apply -k`. docs/guides/nodes-in-containers.md is the guide.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
images:
  - name: freecloud
    newName: localhost/freecloud # replace with the repository that you pushed the image to
    newTag: local
