// Disk faults for a server that loads this library with LD_PRELOAD.
//
// The judge changes the first byte of the file $DISK_MODE while the server runs: 0 is a healthy disk, FAILS and HANGS are
// below, and any other value is the time that a write and its fsync take together, in units of 10 ms. The second byte
// selects the files that have the fault, from SCOPES.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { HEALTHY = 0, FAILS = 254, HANGS = 255 };

// So much of a slow write reaches the file before the delay. A kill then tears the write, as a power cut would.
constexpr size_t TORN_BYTES = 20;

// A part of the path: all files, or only those of the journal, of the shards or of the root group.
static const char *const SCOPES[] = {"", "/data/journal", "/data/shard-", "/data/root"};

static volatile unsigned char *mode;

[[gnu::constructor]] static void map_mode() {
    int file = open(getenv("DISK_MODE"), O_RDONLY);
    mode = mmap(nullptr, 2, PROT_READ, MAP_SHARED, file, 0);
    if (mode == MAP_FAILED) abort();
    close(file);
}

static unsigned char mode_of(int file) {
    unsigned char now = mode[0], scope = mode[1];
    if (now == HEALTHY || scope == 0) return now;
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0) abort();
    return strstr(path, SCOPES[scope]) ? now : HEALTHY;
}

static void delay(int file) {
    unsigned char now;
    while ((now = mode_of(file)) == HANGS) usleep(10000);
    if (now != HEALTHY && now != FAILS) usleep(now * 5000);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    if (mode_of(file) != HEALTHY && count > TORN_BYTES) {
        if (syscall(SYS_pwrite64, file, bytes, TORN_BYTES, offset) < 0) return -1;
        delay(file);
    }
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

static int sync_by(long call, int file) {
    delay(file);
    if (mode_of(file) == FAILS) {
        errno = EIO;
        return -1;
    }
    return syscall(call, file);
}

int fsync(int file) { return sync_by(SYS_fsync, file); }

int fdatasync(int file) { return sync_by(SYS_fdatasync, file); }
