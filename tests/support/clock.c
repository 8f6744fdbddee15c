/* Preloaded into the programs of a test, so that the test can move their clocks forward. See clock.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define MILLISECOND 1000000LL
#define SLICE (50 * MILLISECOND) /* A wait notices a jump after this time. */
#define REAL(name) ({ static __typeof__(name) *found; found ?: (found = dlsym(RTLD_NEXT, #name)); })

static const volatile struct {
    int64_t count;
    struct { int64_t real_time, offset; } jumps[]; /* in nanoseconds; each offset includes the earlier ones */
} *table;

__attribute__((constructor)) static void map_table(void) {
    int file = open(getenv("TEST_CLOCK") ?: "", O_RDONLY);
    if (file < 0) return;
    table = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

static int64_t nanoseconds(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }

static struct timespec timespec_of(int64_t time) { return (struct timespec){time / SECOND, time % SECOND}; }

static int64_t offset_at(int64_t real_time) {
    for (int64_t index = table ? table->count - 1 : -1; index >= 0; index--)
        if (table->jumps[index].real_time <= real_time) return table->jumps[index].offset;
    return 0;
}

static int64_t offset(void) { return offset_at(INT64_MAX); }

/* Clocks */

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = REAL(clock_gettime)(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC))
        *time = timespec_of(nanoseconds(time) + offset());
    return result;
}

static int64_t now(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return nanoseconds(&time);
}

int gettimeofday(struct timeval *time, void *zone) {
    int64_t moment = now(CLOCK_REALTIME);
    *time = (struct timeval){moment / SECOND, moment % SECOND / 1000};
    return 0;
}

time_t time(time_t *copy) {
    time_t seconds = now(CLOCK_REALTIME) / SECOND;
    if (copy) *copy = seconds;
    return seconds;
}

/* A file's times get the offset that applied when it was written, so that files grow old. */

static void shift(struct timespec *time) { *time = timespec_of(nanoseconds(time) + offset_at(nanoseconds(time))); }

static int shifted(int result, struct stat64 *status) {
    if (result == 0) {
        shift(&status->st_mtim);
        shift(&status->st_ctim);
    }
    return result;
}

int stat64(const char *path, struct stat64 *status) { return shifted(REAL(stat64)(path, status), status); }

int lstat64(const char *path, struct stat64 *status) { return shifted(REAL(lstat64)(path, status), status); }

int fstat64(int file, struct stat64 *status) { return shifted(REAL(fstat64)(file, status), status); }

int fstatat64(int folder, const char *path, struct stat64 *status, int flags) {
    return shifted(REAL(fstatat64)(folder, path, status, flags), status);
}

/* Python's waits. Each is cut into slices, so that it ends when a jump passes its deadline. */

static int64_t next_slice(clockid_t clock, int64_t deadline) {
    int64_t left = deadline - now(clock);
    return left < 0 ? 0 : left < SLICE ? left : SLICE;
}

static int next_slice_in_milliseconds(int64_t deadline) {
    return (next_slice(CLOCK_MONOTONIC, deadline) + MILLISECOND - 1) / MILLISECOND;
}

static struct timespec real_end_of_slice(clockid_t clock, const struct timespec *deadline) {
    struct timespec time;
    REAL(clock_gettime)(clock, &time);
    return timespec_of(nanoseconds(&time) + next_slice(clock, nanoseconds(deadline)));
}

int epoll_wait(int file, struct epoll_event *events, int count, int timeout) {
    if (timeout <= 0) return REAL(epoll_wait)(file, events, count, timeout);
    int64_t deadline = now(CLOCK_MONOTONIC) + timeout * MILLISECOND;
    int result;
    do result = REAL(epoll_wait)(file, events, count, next_slice_in_milliseconds(deadline));
    while (result == 0 && now(CLOCK_MONOTONIC) < deadline);
    return result;
}

int poll(struct pollfd *files, nfds_t count, int timeout) {
    if (timeout <= 0) return REAL(poll)(files, count, timeout);
    int64_t deadline = now(CLOCK_MONOTONIC) + timeout * MILLISECOND;
    int result;
    do result = REAL(poll)(files, count, next_slice_in_milliseconds(deadline));
    while (result == 0 && now(CLOCK_MONOTONIC) < deadline);
    return result;
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
    int result;
    do {
        struct timespec end = real_end_of_slice(clock, deadline);
        result = REAL(sem_clockwait)(semaphore, clock, &end);
    } while (result != 0 && errno == ETIMEDOUT && now(clock) < nanoseconds(deadline));
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *deadline, struct timespec *left) {
    if (flags != TIMER_ABSTIME) return REAL(clock_nanosleep)(clock, flags, deadline, left);
    int result;
    do {
        struct timespec end = real_end_of_slice(clock, deadline);
        result = REAL(clock_nanosleep)(clock, flags, &end, left);
    } while (result == 0 && now(clock) < nanoseconds(deadline));
    return result;
}

/* The interpreter's lock waits for milliseconds, so its deadline only needs to be a real one. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    int64_t real_deadline = nanoseconds(deadline) - offset();
    struct timespec end = timespec_of(real_deadline < 0 ? 0 : real_deadline);
    return REAL(pthread_cond_timedwait)(condition, mutex, &end);
}
