# The container image: an OCI layout in a tar archive, with Docker's manifest.json too. Sourced by build/package.sh.
#
# Compat: paths, user and command are those of etcd's image. It has no entry point, since manifests name the program, and
# runs as root, since kubeadm's keys and data are root's.

pack_image() {
  local root=$work/image layout=$work/layout tag=localhost/engram:$version type=application/vnd.oci.image
  local layer config manifest
  image_files "$root"
  mkdir -p "$layout/blobs/sha256"
  archive -C "$root" -f "$work/layer.tar" .
  layer=$(gzip -cn "$gzip_level" "$work/layer.tar" | add_blob)
  config=$(image_config "$(digest "$work/layer.tar")" | add_blob)
  manifest=$(
    add_blob <<JSON
{"schemaVersion": 2, "mediaType": "$type.manifest.v1+json",
 "config": {$(descriptor "$type.config.v1+json" "$config")},
 "layers": [{$(descriptor "$type.layer.v1.tar+gzip" "$layer")}]}
JSON
  )
  cat >"$layout/index.json" <<JSON
{"schemaVersion": 2, "mediaType": "$type.index.v1+json",
 "manifests": [{$(descriptor "$type.manifest.v1+json" "$manifest"),
   "annotations": {"io.containerd.image.name": "$tag", "org.opencontainers.image.ref.name": "$version"}}]}
JSON
  cat >"$layout/manifest.json" <<JSON
[{"Config": "blobs/sha256/$config", "RepoTags": ["$tag"], "Layers": ["blobs/sha256/$layer"]}]
JSON
  echo '{"imageLayoutVersion": "1.0.0"}' >"$layout/oci-layout"
  archive -C "$layout" -f "$dist/$name.oci.tar" oci-layout index.json manifest.json blobs
  report "$dist/$name.oci.tar"
}

image_files() {
  mkdir -p "$1"/{usr/local/bin,etc/ssl/certs,var/lib/etcd,root}
  mkdir -m 1777 "$1/tmp"
  ln "$binary" "$1/usr/local/bin/engram"
  for program in etcd etcdctl etcdutl kube-apiserver kube-controller-manager kube-scheduler; do
    ln -s engram "$1/usr/local/bin/$program"
  done
  copy_libraries "$binary" "$1"
  # Not the machine's bundle, which may hold private CAs.
  awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$1/etc/ssl/certs/ca-certificates.crt"
  echo 'root:x:0:0:root:/root:/sbin/nologin' >"$1/etc/passwd"
  echo 'root:x:0:' >"$1/etc/group"
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
  install -D -m 644 -t "$1/usr/share/doc/engram" build/package/debian/copyright "${licences[@]}"
  # The licences of Debian's files, and their versions where image scanners look for them.
  mkdir -p "$1/var/lib/dpkg/status.d"
  for package in libc6 libgcc-s1 libstdc++6 ca-certificates; do
    # The binary of a release contains GCC's libraries.
    [[ $package != lib[gs]* || -n $(find "$1" -name 'libstdc++.so*') ]] || continue
    install -D -m 644 {,"$1"}"/usr/share/doc/$package/copyright"
    dpkg-query -W -f 'Package: ${Package}\nSource: ${source:Package}\nVersion: ${Version}\n\n' "$package" \
      >"$1/var/lib/dpkg/status.d/$package"
  done
  cp -r /usr/share/common-licenses "$1/usr/share/"
}

# Prints the folder of the distribution's libraries. The loader may prefer those of a compiler that was installed by hand.
system_libraries() { echo "/lib/$(uname -m)-linux-gnu"; }

# copy_libraries PROGRAM ROOT
copy_libraries() {
  local library
  LD_LIBRARY_PATH=$(system_libraries) ldd "$1" | grep -oP '\s\K/\S+' | while read -r library; do install -D "$library" "$2$library"; done
}

image_config() {
  cat <<JSON
{"created": "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
 "architecture": "$(dpkg --print-architecture | sed s/ppc64el/ppc64le/)", "os": "linux",
 "config": {
   "Cmd": ["/usr/local/bin/etcd"], "Env": ["PATH=/usr/local/bin"], "WorkingDir": "/var/lib/etcd",
   "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}, "6443/tcp": {}},
   "Labels": {"org.opencontainers.image.title": "Engram", "org.opencontainers.image.version": "$version"}},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$1"]}}
JSON
}

digest() { sha256sum <"$1" | cut -c1-64; }
descriptor() { printf '"mediaType": "%s", "digest": "sha256:%s", "size": %d' "$1" "$2" "$(stat -c %s "$layout/blobs/sha256/$2")"; }

# Stores standard input in the layout and prints its digest.
add_blob() {
  local sum
  cat >"$work/blob" && sum=$(digest "$work/blob") && mv "$work/blob" "$layout/blobs/sha256/$sum" && echo "$sum"
}
