# The files in the .deb and the .rpm. scripts/package.sh sets the variables and makes the folder.
name: skein
version: ${VERSION}
arch: ${ARCH}
platform: linux
section: science
priority: optional
maintainer: The Skein Authors
vendor: The Skein Authors
homepage: https://github.com/skein-ml/skein
license: Apache-2.0
description: |
  Fine-tunes language models on a cluster that may lose any machine
  One program is coordinator, worker and command line. The weights that come out
  have the same bits on one worker or eight, however often the job was interrupted.
contents:
  - {src: "${STAGE}/usr", dst: /usr, type: tree, expand: true}
  - {dst: /etc/skein, type: dir}
  - {src: scripts/package/coordinator.env, dst: /etc/skein/coordinator.env, type: config|noreplace, file_info: {mode: 0644}}
  - {src: scripts/package/worker.env, dst: /etc/skein/worker.env, type: config|noreplace, file_info: {mode: 0644}}
  - {src: scripts/package/serve.env, dst: /etc/skein/serve.env, type: config|noreplace, file_info: {mode: 0600}}
scripts:
  postinstall: scripts/package/installed.sh
  preremove: scripts/package/removing.sh
rpm:
  summary: Fine-tunes language models on a cluster that may lose any machine
  buildhost: localhost
