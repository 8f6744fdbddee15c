{{- define "matriarch.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" }}
{{- end }}

{{- define "matriarch.fullname" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}
{{- else if contains (include "matriarch.name" .) .Release.Name }}
{{- .Release.Name | trunc 40 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name (include "matriarch.name" .) | trunc 40 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- define "matriarch.labels" -}}
{{ include "matriarch.selector" . }}
app.kubernetes.io/component: operator
app.kubernetes.io/part-of: matriarch
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* These labels must never change, because a Deployment's selector is immutable. */}}
{{- define "matriarch.selector" -}}
app.kubernetes.io/name: {{ include "matriarch.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The REST API runs in its own Pods, so it has its own name and labels. */}}
{{- define "matriarch.web" -}}
{{- include "matriarch.fullname" . }}-web
{{- end }}

{{- define "matriarch.webSelector" -}}
app.kubernetes.io/name: {{ include "matriarch.name" . }}-web
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "matriarch.webLabels" -}}
{{ include "matriarch.webSelector" . }}
app.kubernetes.io/component: web
app.kubernetes.io/part-of: matriarch
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "matriarch.serviceAccount" -}}
{{- if .Values.serviceAccount.create }}
{{- default (include "matriarch.fullname" .) .Values.serviceAccount.name }}
{{- else }}
{{- required "serviceAccount.name is required when serviceAccount.create is false" .Values.serviceAccount.name }}
{{- end }}
{{- end }}

{{/*
Takes the root context and an image's name, and adds the digest if the image belongs to this release. `make release`
writes images.txt. Digests in values.yaml would override a user's own tag, and outlive an upgrade with --reuse-values.
*/}}
{{- define "matriarch.pinned" -}}
{{- $image := last . }}
{{- range (first .).Files.Get "images.txt" | splitList "\n" }}
{{- if hasPrefix (printf "%s@" $image) . }}{{ $image = . }}{{ end }}
{{- end }}
{{- $image }}
{{- end }}

{{- define "matriarch.image" -}}
{{- if .Values.image.digest }}
{{- printf "%s@%s" .Values.image.repository .Values.image.digest }}
{{- else }}
{{- $image := printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) }}
{{- include "matriarch.pinned" (list . $image) }}
{{- end }}
{{- end }}

{{/*
The image with Citus, or nothing. The release's image does not replace a user's own image for 17, which may have Citus
and further extensions.
*/}}
{{- define "matriarch.citusImage" -}}
{{- $released := include "matriarch.pinned" (list . (printf "localhost/matriarch/postgres-citus:%s" .Chart.AppVersion)) }}
{{- if (.Values.citus).image }}
{{- include "matriarch.pinned" (list . .Values.citus.image) }}
{{- else if and (contains "@" $released) (not (get .Values.postgres.images "17")) }}
{{- $released }}
{{- end }}
{{- end }}

{{/* A JSON object with sorted keys that maps each major version to its image. */}}
{{- define "matriarch.postgresImages" -}}
{{- $images := dict }}
{{- range $version, $image := .Values.postgres.images }}
{{- $suffix := ternary "" (printf "-%s" $version) (eq $version "17") }}
{{- $fallback := printf "localhost/matriarch/postgres%s:%s" $suffix $.Chart.AppVersion }}
{{- $_ := set $images $version (include "matriarch.pinned" (list $ (default $fallback $image))) }}
{{- end }}
{{- toJson $images }}
{{- end }}
