#!/bin/sh
# Runs before the package is removed, but does nothing before an upgrade. Before a removal, the argument
# is "remove" on Debian and 0 for RPM.
set -e
if [ "$1" = remove ] || [ "$1" = 0 ]; then
	if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
		systemctl disable --now skein-serve.service skein-worker.service skein-coordinator.service
	fi
fi
