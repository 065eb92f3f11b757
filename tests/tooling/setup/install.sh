#!/usr/bin/env bash
# install.sh GROUP...: installs what is missing of these groups of tools.txt. It continues after a failure, and then
# exits with 1. Only system packages need root.
# install.sh --system PACKAGE...: installs system packages whose names are not known in advance.
set -uo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
PATH=$PATH:$CACHE/bin:/usr/sbin
mkdir -p "$CACHE/bin"
cd "$ROOT" || exit 1

has() { command -v "$1" >/dev/null; }

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif has sudo; then
        sudo "$@"
    else
        echo "needs root (or sudo) for: $*" >&2
        return 1
    fi
}

are_lists_current=
update_lists() { [ -n "$are_lists_current" ] || { as_root apt-get update -qq && are_lists_current=yes; }; }

# is_present CHECK PACKAGE...
is_present() {
    local name
    case $1 in
        -)
            for name in "${@:2}"; do
                dpkg-query -W -f '${Status}' "$name" 2>/dev/null | grep -q 'ok installed' || return 1
            done
            ;;
        pc:*) pkg-config --exists "${1#pc:}" 2>/dev/null ;;
        /*) [ -n "$(bash -c "ls -d $1" 2>/dev/null)" ] ;;
        *)
            for name in ${1//,/ }; do has "$name" && return 0; done
            return 1
            ;;
    esac
}

# install_system CHECK PACKAGE... [MANAGER=PACKAGE]...
install_system() {
    is_present "$@" && return 0
    local manager name packages=()
    for manager in apt-get dnf zypper pacman none; do has "$manager" && break; done
    for name in "${@:2}"; do
        case $name in
            "$manager"=*) packages=("${name#*=}") ;;
            *=*) ;;
            *) packages+=("$name") ;;
        esac
    done
    echo "installing ${packages[*]}"
    case $manager in
        apt-get)
            update_lists && as_root env DEBIAN_FRONTEND=noninteractive \
                apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
            ;;
        dnf) as_root dnf install -y -q "${packages[@]}" ;;
        zypper) as_root zypper --quiet --non-interactive install "${packages[@]}" ;;
        pacman) as_root pacman -S --noconfirm --needed "${packages[@]}" ;;
        none) return 1 ;;
    esac
}

# install_unpack FOLDER PROGRAM PACKAGE[,ALTERNATIVE]
install_unpack() {
    local folder=$CACHE/$1 download=$CACHE/$1.download
    if [ -d "$folder" ] || has "$2"; then return 0; fi
    has apt-get || return 1
    echo "downloading $1"
    # The package lists may be missing or stale, and only root can update them.
    download_packages "$download" "$3" || { update_lists && download_packages "$download" "$3"; } || return 1
    local file libraries
    for file in "$download"/*.deb; do dpkg-deb -x "$file" "$download/root" || return 1; done
    case $1 in
        # The launcher has Erlang's directory built in.
        rabbitmq) sed -i "s|ROOTDIR=/usr/lib/erlang|ROOTDIR=\$ERL_ROOTDIR|" "$download/root/usr/lib/erlang/bin/erl" ;;
        slapd)
            mapfile -t libraries < <(dpkg-deb -f "$download"/slapd_*.deb Depends | grep -oE 'lib(ldap|ltdl|sasl|wrap)[^ ,]*')
            install_system - "${libraries[@]}" || return 1
            ;;
    esac
    mv "$download/root" "$folder" && rm -rf "$download"
}

# download_packages FOLDER PACKAGE[,ALTERNATIVE]: downloads the first package that exists, and the Erlang that it needs.
download_packages() {
    local package erlang
    for package in ${2//,/ }; do apt-cache pkgnames "$package" | grep -x "$package" >/dev/null && break; done
    mapfile -t erlang < <(apt-cache depends --recurse --important "$package" | grep '^erlang-' | grep -v hipe)
    rm -rf "$1" && mkdir -p "$1" &&
        (cd "$1" && apt-get download -qq -o APT::Sandbox::User=root "$package" "${erlang[@]}")
}

# install_venv FOLDER REQUIREMENTS
install_venv() {
    local venv=$CACHE/$1
    cmp -s "$2" "$venv/installed.txt" && return 0
    python3 -c 'import venv, ensurepip' 2>/dev/null || install_system - python3-venv
    echo "creating $venv"
    # Without --clear, the files of an environment that another Python has created would remain.
    python3 -m venv --clear "$venv" && "$venv/bin/pip" install -q --disable-pip-version-check -r "$2" &&
        cp "$2" "$venv/installed.txt"
}

# install_pip FOLDER REQUIREMENTS: installs each package separately, so that a failure skips only its own tests.
install_pip() {
    local venv=$CACHE/$1 requirement status=0
    local stamp=$venv/installed-${2##*/requirements-}
    cmp -s "$2" "$stamp" && return 0
    while read -r requirement; do
        echo "installing $requirement"
        "$venv/bin/pip" install -q --disable-pip-version-check "$requirement" || status=1
    done < <(grep -v '^#' "$2")
    [ "$status" = 0 ] && cp "$2" "$stamp"
}

# install_npm FOLDER SOURCE
install_npm() {
    local folder=$CACHE/$1
    cmp -s "$2/package-lock.json" "$folder/installed.json" && return 0
    echo "installing the Node.js packages of $2"
    mkdir -p "$folder" && cp "$2"/package{,-lock}.json "$folder/" &&
        (cd "$folder" && npm ci --silent --no-audit --no-fund && cp package-lock.json installed.json)
}

# install_conda PROGRAM PACKAGE...: installs into the cache's conda/PROGRAM, and links the program into its bin/.
install_conda() {
    has "$1" && return 0
    has micromamba || { echo "micromamba is missing" >&2; return 1; }
    echo "installing ${*:2}"
    rm -rf "$CACHE/conda/$1"
    micromamba create -q -y -p "$CACHE/conda/$1" -c conda-forge "${@:2}" && ln -sf "$CACHE/conda/$1/bin/$1" "$CACHE/bin/"
}

# install_cargo PROGRAM CRATE VERSION: conda-forge's build saves several minutes of compiling.
install_cargo() {
    install_conda "$1" "$2=$3" 2>/dev/null && return 0
    echo "compiling $2"
    env -u CARGO_TARGET_DIR cargo install --quiet --locked --debug --root "$CACHE" --version "$3" "$2"
}

install() {
    case $1 in
        system) install_system "${@:2}" ;;
        unpack) install_unpack "${@:2}" ;;
        venv) install_venv "${@:2}" ;;
        pip) install_pip "${@:2}" ;;
        npm) install_npm "${@:2}" ;;
        conda) install_conda "${@:2}" ;;
        cargo) install_cargo "${@:2}" ;;
        *) false ;;
    esac
}

if [ "${1:-}" = --system ]; then
    install_system - "${@:2}"
    exit
fi
status=0
while read -r -u 3 groups installer check arguments; do
    for group in "$@"; do
        [[ ,$groups, == *,$group,* ]] || continue
        read -ra words <<<"$arguments"
        install "$installer" "$check" "${words[@]}" || { echo "failed to install: $arguments" >&2; status=1; }
        break
    done
done 3< <(grep -vE '^(#|$)' tests/tooling/setup/tools.txt)
exit "$status"
