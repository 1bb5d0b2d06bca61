#!/usr/bin/env bash
# Makes an image archive for `engram node load-image` from what this machine has, without a registry.
#
#   image.sh ARCHIVE NAME [PART...] [-- ENTRYPOINT...]
#
#   busybox        a shell and its tools; an image without parts is this one
#   program:NAME   a program, by path or from PATH, as /usr/local/bin/NAME, with its libraries
#   folder:DIR     the files below DIR, at the same places below /
#   deb:PACKAGE    the files of a Debian package, with the libraries that this machine has for them
#   config:JSON    more of the image's configuration, such as {"User": "1000", "Cmd": ["pause"]}
#
# Sourced, it defines `make_image` with the same arguments, and `busybox_image`.

# Prints the folder that holds a package's files. It is fetched once and not installed.
debian_files() (
  home=${ENGRAM_CACHE:-$HOME/.cache/engram}/debian
  mkdir -p "$home" && exec 9>"$home/.lock" && flock 9
  if [ ! -d "$home/$1" ]; then
    work=$(mktemp -d -p "$home")
    trap 'rm -rf "$work"' EXIT
    cd "$work" || exit
    { apt-get download -q "$1" || { apt-get update -q && apt-get download -q "$1"; }; } >log 2>&1 ||
      { echo "image: cannot fetch the package $1: $(tail -n 1 log)" >&2 && exit 1; }
    dpkg-deb -x ./*.deb files && rm -rf files/usr/share/{doc,man,locale} && mv files "$home/$1" || exit
  fi
  echo "$home/$1"
)

# ROOT PATH: copies the libraries of the programs at or below PATH. Those of sh bring the loader, which ldd does not list
# for a program that needs nothing else. The distribution's libraries come before those of a compiler that was installed by hand.
image_libraries() {
  { LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu find -H "$2" -type f \( -perm -u+x -o -name '*.so' \) -exec ldd /bin/sh {} + 2>/dev/null || true; } |
    sed -n 's|.*\s\(/\S*\) (0x.*|\1|p' | sort -u | xargs -r cp -Lu --parents -t "$1"
}

# ROOT PART
image_part() {
  local root=$1 value=${2#*:} source
  case $2 in
    busybox)
      source=$(find "$(debian_files busybox-static)" -type f -path '*bin/busybox')
      cp "$source" "$root/bin/" && "$root/bin/busybox" --install "$root/bin"
      ;;
    program:*)
      source=$(type -P "$value") || { echo "image: no program is called $value" >&2 && return 1; }
      cp -L "$source" "$root/usr/local/bin/" && image_libraries "$root" "$source"
      ;;
    folder:*) cp -a --remove-destination "$value/." "$root" ;;
    deb:*) source=$(debian_files "$value") && image_part "$root" "folder:$source" && image_libraries "$root" "$source" ;;
    config:*) echo "$value" >>"$root/../settings.json" ;;
    *) echo "image: $2 is not busybox, program:, folder:, deb: or config:" >&2 && return 1 ;;
  esac
}

make_image() (
  set -euo pipefail
  [ $# -ge 2 ] || { echo "usage: image.sh ARCHIVE NAME [PART...] [-- ENTRYPOINT...]" >&2 && exit 2; }
  archive=$1 name=$2 work=$(mktemp -d)
  shift 2
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$work"/rootfs/{bin,etc,root,usr/local/bin,var} && mkdir -m 1777 "$work/rootfs/tmp"
  printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/tmp:/bin/sh\n' >"$work/rootfs/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$work/rootfs/etc/group"
  echo '{"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}' >"$work/settings.json"
  [ "${1:---}" != -- ] || set -- busybox "$@"
  while [ "${1:---}" != -- ]; do
    image_part "$work/rootfs" "$1" || exit
    shift
  done
  chmod 755 "$work/rootfs"
  tar -C "$work/rootfs" --sort=name --mtime=@1 -cf "$work/layer.tar" .
  for word in "${@:2}"; do jq -n --arg word "$word" '$word'; done |
    jq -s --slurpfile settings "$work/settings.json" --arg machine "$(dpkg --print-architecture)" \
    --arg layer "sha256:$(sha256sum "$work/layer.tar" | cut -c1-64)" '
    {architecture: $machine, os: "linux", rootfs: {type: "layers", diff_ids: [$layer]},
     config: (($settings | add) + if . == [] then {} else {Entrypoint: .} end | if .Entrypoint then . else {Cmd: ["sh"]} + . end)}' \
    >"$work/config.json"
  jq -n --arg name "$name" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >"$work/manifest.json"
  tar -C "$work" -cf "$archive" config.json manifest.json layer.tar
)

# Prints the path of an archive of localhost/busybox:1. The first call needs Debian's packages.
busybox_image() {
  local archive=${ENGRAM_CACHE:-$HOME/.cache/engram}/images/busybox.tar
  if [ ! "$archive" -nt "${BASH_SOURCE[0]}" ]; then
    local new=$archive.$SRANDOM
    mkdir -p "${archive%/*}" && make_image "$new" localhost/busybox:1 && mv "$new" "$archive" || return
  fi
  echo "$archive"
}

if [ "${BASH_SOURCE[0]}" = "$0" ]; then make_image "$@"; fi
