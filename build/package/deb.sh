# The Debian package. Sourced by build/package.sh.

pack_deb() {
  local root=$work/deb architecture file
  architecture=$(dpkg --print-architecture)
  file=$dist/engram_${version}_$architecture.deb
  deb_programs "$root"
  deb_units "$root/usr/lib/systemd/system"
  deb_manuals "$root/usr/share"
  install -D -m 644 -t "$root/etc/engram" build/package/etc/*
  install -D -m 644 build/package/debian/sysusers "$root/usr/lib/sysusers.d/engram.conf"
  deb_control "$root" "$architecture"
  dpkg-deb --root-owner-group "-Z$deb_compression" --build "$root" "$file" >/dev/null
  report "$file"
}

# etcd's names stay out of /usr/bin, so that both can be installed during a migration.
deb_programs() {
  mkdir -p "$1/usr/bin" "$1/usr/lib/engram/bin"
  ln "$binary" "$1/usr/bin/engram"
  for program in etcd etcdctl etcdutl; do ln -s ../../../bin/engram "$1/usr/lib/engram/bin/$program"; done
}

# Every service ends with shared settings.
deb_units() {
  install -D -m 644 -t "$1" build/package/units/*.{service,target}
  for unit in "$1"/*.service; do
    case $unit in
      */engram-cluster.service) cat build/package/units/node.conf && echo && print_cluster_restrictions ;;
      *) cat build/package/units/service.conf ;;
    esac >>"$unit"
  done
}

# A server runs as root, with the restrictions of the other services. It may read a configuration file in a home directory, listen
# on port 443, add routes to pods, and use files that it has adopted from the user engram.
print_cluster_restrictions() {
  echo 'ReadWritePaths=/var/lib/engram'
  echo 'CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_FOWNER CAP_NET_ADMIN CAP_NET_BIND_SERVICE'
  sed '1,/^CapabilityBoundingSet=/d; s/^ProtectHome=.*/ProtectHome=read-only/' build/package/units/service.conf
}

deb_manuals() {
  mkdir -p "$1"/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d,doc/engram}
  "$binary" man "$1/man/man1" >/dev/null
  "$binary" completions bash >"$1/bash-completion/completions/engram"
  "$binary" completions zsh >"$1/zsh/vendor-completions/_engram"
  "$binary" completions fish >"$1/fish/vendor_completions.d/engram.fish"
  install -m 644 -t "$1/doc/engram" README.md docs/how-to/install.md build/package/debian/copyright "${licences[@]}"
  install -m 644 CHANGELOG.md "$1/doc/engram/changelog"
  gzip -9n "$1"/man/man1/* "$1/doc/engram/changelog"
}

deb_control() {
  local libraries
  # dpkg-shlibdeps runs only in a source package.
  install -D /dev/null "$work/debian/control"
  install -D -t "$1/DEBIAN" build/package/debian/{postinst,prerm,postrm}
  libraries=$(cd "$work" && dpkg-shlibdeps -l"$(system_libraries)" -O "$1/usr/bin/engram")
  # For a release's binary, dpkg-shlibdeps names the glibc that merged libpthread, not the oldest that works.
  [[ $libraries = *libgcc* ]] || libraries="Depends=libc6 (>= $(objdump -T "$binary" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1))"
  install -m 644 -t "$1/DEBIAN" build/package/debian/triggers
  (cd "$1" && find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles)
  sed "s/@LIBRARIES@/${libraries#*=}/" build/package/debian/control | deb_describe "$1" "$2"
}

# deb_describe ROOT ARCHITECTURE: writes the checksums, and the control file from the template on the standard input.
deb_describe() {
  # For dpkg, 1.0~rc.1 comes before 1.0, and 1.0-rc.1 after it.
  sed -e "s/@VERSION@/${version/-/\~}/; s/@ARCHITECTURE@/$2/" \
    -e "s/@SIZE@/$(du -sk --apparent-size "$1" | cut -f1)/" >"$1/DEBIAN/control"
  (cd "$1" && find usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
}
