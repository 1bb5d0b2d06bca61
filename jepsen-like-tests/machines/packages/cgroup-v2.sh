#!/usr/bin/env bash
# Boots Debian's kernel with cgroup v2 in an emulated machine without a network, where guest.sh tests the two packages.
# shellcheck source=jepsen-like-tests/machines/packages/steps.sh
. "$(dirname "$0")/steps.sh"
# shellcheck source=jepsen-like-tests/machines/packages/systemd.sh
. "$here/systemd.sh"
prepare "packages, cgroup v2"
busybox=$(busybox_image)
enter_sandbox deb node
kernel=("$ENGRAM_CACHE"/kernel/boot/vmlinuz-*)

# The packages are installed before the boot, because emulation is slow.
unpack_debian guest
cp "$dist"/*.deb "$busybox" "$here/guest.sh" guest/opt/
cp "$(type -P kubectl)" "$ENGRAM_CACHE"/containerd-2/* guest/usr/local/bin/
cp -a "$(find "$ENGRAM_CACHE/kernel" -path '*/lib/modules' -prune)" guest/usr/lib/
chroot guest sh -c "dpkg --install /opt/*.deb && rm /opt/*.deb && depmod ${kernel[0]##*vmlinuz-}" >install.log 2>&1
echo guest >guest/etc/hostname
echo '127.0.0.1 localhost' >guest/etc/hosts
cat >guest/etc/systemd/system/test.service <<UNIT
[Unit]
Wants=dbus.service
SuccessAction=reboot-immediate
FailureAction=reboot-immediate
[Service]
User=root
ExecStart=/opt/guest.sh
StandardOutput=file:/dev/ttyS1
UNIT
mke2fs -q -t ext4 -d guest disk 6G >/dev/null
rm -r guest

# The kernel has a built-in driver for NVMe, so it needs no initramfs. With -icount, the clock of the guest counts instructions,
# so a slow or busy machine causes no timeouts there.
qemu-system-x86_64 -accel tcg -icount shift=0 -cpu Westmere -smp 1 -m 3G -nodefaults -nic none -display none -no-reboot \
  -drive file=disk,format=raw,if=none,id=disk,cache=unsafe -device nvme,drive=disk,serial=1 \
  -serial file:console.log -serial stdio -kernel "${kernel[0]}" \
  -append 'root=/dev/nvme0n1 rootwait rw console=ttyS0 panic=-1 mitigations=off no_timer_check tsc=reliable init=/lib/systemd/systemd systemd.unit=test.service' \
  </dev/null | sed -u 's/\r//' | tee results
passed=$(grep -c '^ok: ' results)
grep -qx 'all checks have passed' results
