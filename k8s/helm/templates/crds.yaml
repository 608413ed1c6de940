{{- if .Values.crds.install }}
{{ .Files.Get "files/skein.dev_skeinclusters.yaml" }}
---
{{ .Files.Get "files/skein.dev_finetunejobs.yaml" }}
---
{{ .Files.Get "files/skein.dev_modelservers.yaml" }}
{{- end }}
