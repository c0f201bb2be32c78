# shellcheck shell=bash
# Sourced by deploy/image.sh and its test.

# Prints the image whose glibc and DPDK match the programs that this machine builds. Other distributions get the newest
# Debian, because a program also runs on a newer glibc.
base_image() (
    ID='' VERSION_ID=''
    # shellcheck source=/dev/null
    [ ! -r /etc/os-release ] || . /etc/os-release
    case $ID:$VERSION_ID in
    debian:?*) echo "debian:$VERSION_ID-slim" ;;
    ubuntu:?*) echo "ubuntu:$VERSION_ID" ;;
    *) echo debian:stable-slim ;;
    esac
)
