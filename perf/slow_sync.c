// Loaded before libc, it makes each fdatasync 1 ms slower, as on most cloud disks: `perf/run.sh servers --slow-disk`.

#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    nanosleep(&(struct timespec){.tv_nsec = 1'000'000}, nullptr);
    return syscall(SYS_fdatasync, file);
}
