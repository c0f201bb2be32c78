#!/bin/sh
# Stands in for Debian's service helpers while packages.sh installs packages. New services are registered as disabled, so
# that a later upgrade does not enable them. Existing services keep their state.
PATH=/usr/sbin:/usr/bin:/sbin:/bin
case "${0##*/} $*" in
'deb-systemd-helper '*was-enabled*) exit 1 ;;
'deb-systemd-helper '*) exec deb-systemd-helper "$@" ;;
'update-rc.d '*' defaults'*) exec update-rc.d "$1" defaults-disabled ;;
'update-rc.d '*) exec update-rc.d "$@" ;;
esac
