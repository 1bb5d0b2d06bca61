/* Shifts the wall clock of the process into which it is preloaded. Monotonic clocks, which time
 * leases and elections, stay as they are.
 *
 * The file CLOCK_SHIFT_FILE holds two 64-bit numbers: the shift in seconds, which the harness may
 * change at any time, and the number of times that the process has read the wall clock. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static int64_t *shared;

__attribute__((constructor)) static void map_file(void) {
    const char *path = getenv("CLOCK_SHIFT_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    shared = mmap(NULL, 2 * sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) abort();
    close(file);
}

int clock_gettime(clockid_t which, struct timespec *now) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next) next = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = next(which, now);
    if (result == 0 && which == CLOCK_REALTIME && shared) {
        now->tv_sec += __atomic_load_n(&shared[0], __ATOMIC_RELAXED);
        __atomic_add_fetch(&shared[1], 1, __ATOMIC_RELAXED);
    }
    return result;
}
