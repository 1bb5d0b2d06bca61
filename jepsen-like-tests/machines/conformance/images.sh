#!/usr/bin/env bash
# Makes the images of the conformance tests from programs in PATH, as the files that `agnhost fake-registry-server` serves. A
# registry is needed because some tests always pull.
#
#   images.sh FOLDER KUBERNETES/test/images
set -euo pipefail
. "$(dirname "$0")/../cluster/image.sh"
folder=$1 sources=$2 work=$1/work media=application/vnd.oci.image
registry=$folder/var/registry

# store FILE TYPE: moves the file among the blobs, and prints its descriptor.
store() {
  local digest
  digest=$(sha256sum "$1" | cut -c1-64)
  printf '{"mediaType": "%s", "digest": "sha256:%s", "size": %s}\n' "$media.$2" "$digest" "$(stat -c %s "$1")"
  mkdir -p "$registry/sha256/${digest:0:2}/$digest"
  mv "$1" "$registry/sha256/${digest:0:2}/$digest/data"
}

# layer NAME COMMAND...: the files that the command leaves in its working folder.
layer() {
  mkdir -p "$work/rootfs/usr/local/bin"
  (cd "$work/rootfs" && "${@:2}")
  tar -C "$work/rootfs" --sort=name --mtime=@1 -cf "$work/layer.tar" .
  store "$work/layer.tar" layer.v1.tar >"$work/$1"
  rm -rf "$work/rootfs"
}

# image NAME CONFIG LAYERS...: under each tag that the tests have for this name. The label gives each tag an id of its own.
image() {
  local tag layers config
  layers=$(cd "$work" && jq -s . "${@:3}")
  mkdir -p "$registry/$1"/{blobs,manifests}
  ln -s ../../sha256 "$registry/$1/blobs/" && ln -s ../../sha256 "$registry/$1/manifests/"
  sed -n "s|.*/$1:||p" "$work/wanted" | while read -r tag; do
    jq --argjson config "$2" --arg tag "$tag" --arg machine "$(dpkg --print-architecture)" '
      {architecture: $machine, os: "linux", rootfs: {type: "layers", diff_ids: map(.digest)},
       config: ($config + {Env: ["PATH=/usr/local/bin:/usr/bin:/bin"], Labels: {$tag}})}' <<<"$layers" >"$work/config"
    config=$(store "$work/config" config.v1+json)
    jq --argjson config "$config" --arg mediaType "$media.manifest.v1+json" \
      '{schemaVersion: 2, $mediaType, $config, layers: .}' <<<"$layers" >"$work/manifest"
    store "$work/manifest" manifest.v1+json | jq -r .digest >"$registry/$1/manifests/$tag"
  done
}

shell_files() {
  PATH=$PATH:/usr/sbin make_image "$work/shell.tar" shell busybox program:{bash,catatonit,conntrack,curl,dig,getent,nc.openbsd,nsenter,printenv,wget}
  tar -xOf "$work/shell.tar" layer.tar | tar -x
  # Debian's busybox shell prefers its own tools to those in PATH, and its nc and wget lack flags that the tests use.
  ln -sf /usr/local/bin/bash bin/sh
  ln -s /usr/local/bin/bash bin/bash
  ln -s nc.openbsd usr/local/bin/nc
  ln -s /bin usr/bin
  echo 'hosts: files dns' >etc/nsswitch.conf
  printf '#!/bin/sh\nexec catatonit -P\n' | install /dev/stdin pause
}

agnhost_files() {
  cp "$(type -P agnhost)" "$(type -P coredns)" "$sources"/agnhost/porter/localhost.{crt,key} .
  ln -s agnhost agnhost-2
  mkdir uploads
}

rm -rf "$folder" && mkdir -p "$work"
{ e2e.test -list-images && sed -n 's/.*- image: //p' "$sources"/../e2e/testing-manifests/sample-device-plugin/*.yaml; } | sort -u >"$work/wanted"
cp "$(type -P agnhost)" "$folder"

layer shell shell_files
layer agnhost agnhost_files
layer nonewprivs install -m 6755 "$(type -P nonewprivs)" usr/local/bin
layer hostpathplugin cp "$(type -P hostpathplugin)" .
layer etcd cp "$(type -P etcd)" usr/local/bin

image pause '{"Entrypoint": ["/pause"], "User": "65535:65535"}' shell
image busybox '{"Cmd": ["sh"]}' shell
image distroless-iptables '{"Cmd": ["sh"]}' shell
image glibc-dns-testing '{"Cmd": ["sh"]}' shell
# The tests need it to run, and ask it nothing.
image nginx '{"Cmd": ["catatonit", "--", "httpd", "-f"]}' shell
image agnhost '{"Entrypoint": ["/agnhost"], "Cmd": ["pause"]}' shell agnhost
image nonewprivs '{"Cmd": ["nonewprivs"]}' shell nonewprivs
image hostpathplugin '{"Cmd": ["sh"]}' shell hostpathplugin
image etcd '{"Cmd": ["etcd"]}' shell etcd
for program in sample-apiserver sample-device-plugin regression-issue-74839; do
  layer $program cp "$(type -P $program)" .
  image $program "{\"Entrypoint\": [\"/$program\"]}" shell $program
done
for animal in nautilus kitten; do
  layer $animal cp "$sources/$animal"/html/* .
  image $animal '{"Entrypoint": ["/agnhost"], "Cmd": ["test-webserver"]}' shell agnhost $animal
done
rm -r "$work"
