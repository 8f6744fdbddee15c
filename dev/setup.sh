#!/bin/sh
# Installs the project's missing dependencies. Every step is idempotent, and skips whatever is already installed,
# even if it was installed in another way.
#
#   dev/setup.sh venv        Python dependencies from the lock into .venv
#   dev/setup.sh docs        MkDocs from its lock into build/docs-venv
#   dev/setup.sh api-fuzzer  Schemathesis from its lock into build/api-fuzzer-venv
#   dev/setup.sh host        after venv: checks what the selected type of cluster needs; `packages` for kubebox only
#   dev/setup.sh cluster     the same, and `programs` for kubebox only
#   dev/setup.sh builder     after venv: `packages`, if root builds the images without Docker
#   dev/setup.sh tests       `venv`, and `packages` if this process may run containers (dev/machine/privileges.py)
#   dev/setup.sh demo        the same, but only `venv` if the cluster may be of another type than kubebox
#   dev/setup.sh packages    Debian packages (as root, with apt); otherwise lists the missing ones
#   dev/setup.sh peers       Debian packages that bench/backup.py compares Matriarch with (as root, Debian 12)
#   dev/setup.sh pgloader    Debian packages that bench/sqlite.py needs: PostgreSQL 15 and pgloader (as root, Debian 12)
#   dev/setup.sh chromium    Debian's Chromium and a font, for the dashboard's tests (as root)
#   dev/setup.sh npm         Debian's npm, which installs axe-core for those tests (as root)
#   dev/setup.sh skopeo      Debian's skopeo, which pushes a release (as root)
#   dev/setup.sh programs    Kubernetes, DNS, S3 and Helm, downloaded or compiled into the cache
set -eu
cd "$(dirname "$0")/.."
export PYTHONPATH=operator:.

# Entries are package:program or package:file. One that exists already, such as Docker's containerd, is not replaced.
DEBIAN_PACKAGES="buildah:buildah ca-certificates:/etc/ssl/certs/ca-certificates.crt conntrack:conntrack containerd:ctr
containernetworking-plugins:/usr/lib/cni/bridge debootstrap:debootstrap e2fsprogs:mkfs.ext4 gcc:cc iproute2:tc iptables:iptables kmod:modprobe libc6-dev:/usr/include/stdio.h
mmdebstrap:mmdebstrap mount:losetup nftables:nft procps:sysctl runc:runc spin:spin util-linux:nsenter xfsprogs:mkfs.xfs
curl:curl jq:jq sqlite3:sqlite3"

# Go's installer uses this folder, which only login shells have on their PATH.
[ ! -x /usr/local/go/bin/go ] || PATH="/usr/local/go/bin:$PATH"

say() { echo "setup: $*" >&2; }

can_install() { command -v apt-get >/dev/null && [ -w /var/lib/dpkg ]; }

apt_install() {
    if ! can_install; then
        say "not installed: $*; install them with your system's package manager (names are Debian's)"
        return 1
    fi
    say "installing $*"
    log=$(mktemp)
    # Do not start the packages' services, such as containerd. Clusters run their own, with their own configuration.
    if ! { apt-get update -q && DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 \
        apt-get install -yq --no-install-recommends "$@"; } >"$log" 2>&1 </dev/null; then
        tail -n 20 "$log" >&2
        say "apt-get could not install $*; its full output is in $log"
        return 1
    fi
    rm -f "$log"
}

packages() {
    [ "$(uname -s)" = Linux ] || { say "not Linux: packages are left to you"; return 0; }
    missing=""
    for entry in $DEBIAN_PACKAGES; do
        wanted=${entry#*:}
        [ -e "$wanted" ] || command -v "$wanted" >/dev/null || [ -e "/opt/cni/bin/${wanted##*/}" ] ||
            missing="$missing ${entry%%:*}"
    done
    # Any Go works, because it downloads the required version. Install Debian's only if there is none.
    command -v go >/dev/null || missing="$missing golang-go"
    # shellcheck disable=SC2086 # a list of words
    [ -z "$missing" ] || apt_install $missing
}

python() {
    for candidate in ${PYTHON:-} python3.13 python3.12 python3.11 python3.14 python3.15 python3; do
        if command -v "$candidate" >/dev/null && "$candidate" -c '
import sys
sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
            echo "$candidate"
            return 0
        fi
    done
    say "Python 3.11 or newer is needed; install one, or set PYTHON to it"
    return 1
}

need_venv_module() {
    "$chosen" -c 'import ensurepip, venv' 2>/dev/null || apt_install python3-venv
}

# Compiles the optional C inner loops of backups if a compiler is available. See native.py.
native() {
    source=operator/matriarch/backup/postgresql/logical/native.c
    digest=$(.venv/bin/python -c '
import hashlib, sys
print(hashlib.sha256(sys.stdin.buffer.read()).hexdigest()[:12])' <"$source")
    made=.venv/lib/matriarch/native-$digest.so
    if [ ! -e "$made" ] && command -v cc >/dev/null; then
        mkdir -p .venv/lib/matriarch
        cc -std=gnu11 -O2 -shared -fPIC -o "$made.$$" "$source" && mv "$made.$$" "$made" || rm -f "$made.$$"
    fi
}

venv() {
    lock=requirements/dev.txt
    wanted=$(cksum <"$lock")
    if [ -x .venv/bin/python ] && [ "$(cat .venv/.lock 2>/dev/null)" = "$wanted" ] && .venv/bin/python -c '' 2>/dev/null; then
        native
        return 0
    fi
    chosen=$(python)
    need_venv_module
    say "installing the locked Python dependencies into .venv"
    [ -x .venv/bin/python ] && .venv/bin/python -c '' 2>/dev/null || "$chosen" -m venv --clear .venv
    # uv takes seconds where pip takes a minute or two. pip is the fallback, because it uses the user's configured mirrors.
    pip="--quiet --require-hashes --no-deps -r"
    # shellcheck disable=SC2086 # a list of words
    { .venv/bin/python -m pip install --disable-pip-version-check $pip requirements/uv.txt &&
        .venv/bin/uv pip install --python .venv/bin/python $pip "$lock"; } </dev/null >/dev/null 2>&1 ||
        .venv/bin/python -m pip install --disable-pip-version-check $pip "$lock" </dev/null
    echo "$wanted" >.venv/.lock
    native
}

# Installs requirements/$1.txt into an environment of its own, build/$1-venv.
tool_venv() {
    lock=requirements/$1.txt
    folder=build/$1-venv
    wanted=$(cksum <"$lock")
    if [ "$(cat "$folder/.lock" 2>/dev/null)" = "$wanted" ] && "$folder/bin/python" -c '' 2>/dev/null; then
        return 0
    fi
    chosen=$(python)
    need_venv_module
    say "installing $lock into $folder"
    "$chosen" -m venv --clear "$folder"
    "$folder/bin/python" -m pip install --disable-pip-version-check --quiet --require-hashes --no-deps -r "$lock" </dev/null
    echo "$wanted" >"$folder/.lock"
}

peers() {
    missing=""
    [ -x /usr/lib/postgresql/15/bin/postgres ] || missing="$missing postgresql-15"
    for program in pgbackrest openssl; do command -v "$program" >/dev/null || missing="$missing $program"; done
    command -v barman-cloud-backup >/dev/null || missing="$missing barman-cli-cloud"
    # shellcheck disable=SC2086 # a list of words
    [ -z "$missing" ] || apt_install $missing
}

pgloader() {
    missing=""
    [ -x /usr/lib/postgresql/15/bin/postgres ] || missing="$missing postgresql-15"
    [ -x /usr/bin/pgloader ] || missing="$missing pgloader"
    # shellcheck disable=SC2086 # a list of words
    [ -z "$missing" ] || apt_install $missing
}

programs() {
    .venv/bin/python -m dev.programs >/dev/null
}

# kind and existing clusters use the user's own docker, kind, kubectl and helm.
host() {
    selection=$(.venv/bin/python -m dev.cluster check)
    [ "$selection" = kubebox ] || return 0
    packages
    native # the compiler may be new
}

cluster() {
    host
    [ "$selection" != kubebox ] || programs
}

builder() {
    engine=$(.venv/bin/python -c 'from dev.containers import images; print(images.engine())')
    case ${CLUSTER:-} in existing | kind) return 0 ;; esac
    [ "$engine" = docker ] || ! can_install || packages
}

# Installs the packages, in parallel with the venv, only if this process may run containers. They are useless otherwise.
tests() {
    chosen=$(python)
    if ! "$chosen" -m dev.privileges 2>/dev/null; then
        venv
        return
    fi
    [ -x .venv/bin/python ] || need_venv_module # first, because only one apt can run at a time
    venv &
    installer=$!
    packages || { wait "$installer"; return 1; }
    wait "$installer"
    native # the compiler may be new
}

# Where the cluster may not be kubebox, the demo decides that first, and then runs the step `host`.
demo() {
    if [ -n "${CLUSTER:-}" ] || command -v kind >/dev/null; then venv; else tests; fi
}

for step in "$@"; do
    case $step in
    docs | api-fuzzer) tool_venv "$step" ;;
    packages | venv | host | cluster | builder | tests | demo | programs | peers | pgloader) "$step" ;;
    chromium) apt_install chromium fonts-inter ;;
    skopeo) command -v skopeo >/dev/null || apt_install skopeo ;;
    gnupg | npm) apt_install "$step" ;;
    *) say "unknown step $step"; exit 2 ;;
    esac
done
