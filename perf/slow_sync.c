// Loaded before libc, it makes each fdatasync 1 ms slower, as on most cloud disks: `perf/run.sh servers --slow-disk`.

#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    return syscall(SYS_fdatasync, file);
}
