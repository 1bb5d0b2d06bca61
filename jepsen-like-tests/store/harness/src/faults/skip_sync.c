/* Plants a missing sync in the process into which it is preloaded. fsync does nothing for a file
 * whose path contains the value of SKIP_FSYNC, and fdatasync likewise with SKIP_FDATASYNC. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_skipped(const char *variable, int file) {
    const char *part = getenv(variable);
    char link[64], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return part && readlink(link, path, sizeof path - 1) > 0 && strstr(path, part);
}

int fsync(int file) {
    return is_skipped("SKIP_FSYNC", file) ? 0 : (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    return is_skipped("SKIP_FDATASYNC", file) ? 0 : (int)syscall(SYS_fdatasync, file);
}
