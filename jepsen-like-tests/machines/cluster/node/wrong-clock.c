// Preloaded, it moves a program's clock by $CLOCK_SECONDS. libfaketime hangs in a program with its own allocator.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  const char *seconds = getenv("CLOCK_SECONDS");
  int status = syscall(SYS_clock_gettime, clock, time);
  if (status == 0 && clock == CLOCK_REALTIME && seconds) time->tv_sec += atol(seconds);
  return status;
}
