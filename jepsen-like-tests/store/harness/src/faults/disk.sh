#!/bin/sh
# Mounts the image $1 on the directory $2, and keeps its private mount namespace alive.
#
# Each line of input is an option for fsfreeze; its exit status is the reply. The input ends when
# the harness drops the disk or dies. The file system is then thawed, and the kernel releases the
# mount and the loop device with the last process of the namespace.
trap '' HUP INT PIPE TERM

# The options keep ext4 from syncing anything that the server did not ask it to sync.
options=loop,noinit_itable,noauto_da_alloc,commit=600,errors=remount-ro
mount --no-canonicalize -t ext4 -o "$options" "$1" "$2" || exit
rm -rf "$2/lost+found"
chmod 700 "$2"
echo 0
while read -r option; do
    fsfreeze "$option" "$2"
    echo $?
done
fsfreeze --unfreeze "$2" 2>/dev/null
