/* A slow disk and a clock that is ahead: LD_PRELOAD. The file that TROUBLE names is read with
 * each sync, and has the fields of `struct trouble`. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct trouble {
    long sync_ms;       /* Each sync takes so much longer. -1: until that changes. */
    long mb_per_second; /* And as long as what its thread has written takes at this pace. 0: no longer. */
    long ahead_seconds;
    long process;       /* Who is meant. 0: all. */
    char place[32];     /* Only for files with this in their path. */
};

static const long HANG_LOOK_MS = 20;

static volatile long ahead_seconds;
static __thread long unsynced_bytes;

static struct trouble look(void) {
    struct trouble none = {0}, read;
    FILE *file = fopen(getenv("TROUBLE"), "r");
    if (!file) return none;
    int count = fscanf(file, "%ld %ld %ld %ld %31s", &read.sync_ms, &read.mb_per_second, &read.ahead_seconds, &read.process,
                       read.place);
    fclose(file);
    if (count != 5 || (read.process && read.process != getpid())) return none;
    ahead_seconds = read.ahead_seconds;
    return read;
}

static int is_in(int file, const char *place) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, place);
}

static void suffer(int file) {
    struct trouble now = look();
    if (!is_in(file, now.place)) return;
    for (; now.sync_ms < 0; now = look()) usleep(HANG_LOOK_MS * 1000);
    long micros = now.sync_ms * 1000 + (now.mb_per_second ? unsynced_bytes / now.mb_per_second : 0);
    unsynced_bytes = 0;
    if (micros) usleep(micros);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    unsynced_bytes += count;
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

int fdatasync(int file) {
    suffer(file);
    return syscall(SYS_fdatasync, file);
}

int fsync(int file) {
    suffer(file);
    return syscall(SYS_fsync, file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += ahead_seconds;
    return result;
}
