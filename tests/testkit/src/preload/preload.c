/*
 * An LD_PRELOAD library that delays, hangs and fails I/O under a node's data directory, and skews its
 * clocks. The harness controls it at run time through a file-backed page, whose layout is mirrored in mod.rs. It does
 * nothing unless PRELOAD_CONTROL and PRELOAD_DIR are set.
 *
 * libfiu is unsuitable: it has no delays or fallocate, and fails sockets and logs along with files. libfaketime hangs
 * with allocators that read the clock during initialization, as jemalloc does.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* Only the first four can be delayed, or fail a given number of times. */
enum call { WRITE, SYNC, ALLOCATE, READ, DIRECT_READ, OPEN, STAT, LIST, RENAME, LINK, REMOVE, MAKE_DIR };

/* Page offsets in eight-byte words. */
enum place {
    DELAY_US = 0,           /* delay per kind of call */
    FAIL = 4,               /* remaining failures per kind of call */
    DELAYED = 8,            /* number of delayed calls */
    FAILED = 9,             /* number of failed calls */
    FAILED_CALL = 10,       /* kind of the first failed call, plus one */
    SUSPENDED_NS = 11,      /* how far CLOCK_BOOTTIME is ahead of the monotonic clock */
    HANG = 12,              /* nonzero while syncs hang */
    HUNG = 13,              /* number of syncs that have hung */
    CLOCK = 16,             /* the monotonic clock */
    DAY = 24,               /* the wall clock */
    TABLE_MODE = 32,        /* what happens to reads of table files */
    TABLE_DELAY_US = 33,    /* delay of each such read */
    TABLE_READS = 34,       /* their number */
    TABLE_BYTES = 35,       /* the bytes that they returned */
    TABLE_IN_FLIGHT = 36,   /* how many are in flight */
    TABLE_MOST = 37,        /* the most that were in flight at once */
    OUTAGE_CALLS = 40,      /* one bit for each kind of call that fails until further notice */
    OUTAGE_ERROR = 41,      /* their error number */
    OUTAGE_FAILED = 42,     /* how many have failed */
    FAILED_PATH = 64,       /* file of the first failed call */
    ONLY = 128,             /* substring that a path must contain to fail */
    HANG_SUFFIX = 192,      /* suffix that a path must have to hang */
    PAGE_LEN = 512
};
enum table_mode { IGNORED, COUNTED, HELD };
enum { TEXT_LEN = 512 };

/* Offsets within a clock's fields. */
enum clock_place {
    SEQUENCE = 0,           /* odd while the clock is being changed */
    BEFORE = 1,             /* previous segment: real start, node start, rate in millionths */
    NOW = 4,                /* current segment, which applies from its real start */
    SEEN = 7                /* the last sequence that the process read */
};

static _Atomic uint64_t *page;
static char below[TEXT_LEN];
static size_t below_len;

static long (*real_syscall)(long, ...);
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_clock_nanosleep)(clockid_t, int, const struct timespec *, struct timespec *);
static int (*real_cond_clockwait)(pthread_cond_t *, pthread_mutex_t *, clockid_t, const struct timespec *);

static void resolve(void) {
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    real_clock_nanosleep = dlsym(RTLD_NEXT, "clock_nanosleep");
    real_cond_clockwait = dlsym(RTLD_NEXT, "pthread_cond_clockwait");
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

__attribute__((constructor)) static void begin(void) {
    resolve();
    const char *control = getenv("PRELOAD_CONTROL"), *dir = getenv("PRELOAD_DIR");
    if (!control || !dir || strlen(dir) + 2 > sizeof below) return;
    int fd = open(control, O_RDWR | O_CLOEXEC);
    if (fd < 0) return;
    void *mapped = mmap(NULL, PAGE_LEN * 8, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (mapped == MAP_FAILED) return;
    below_len = (size_t)sprintf(below, "%s/", dir);
    page = mapped;
    /* An earlier process may have been killed during a read. */
    page[TABLE_IN_FLIGHT] = 0;
}

/* Files. */

/* A file whose sync failed. As in the kernel, its earlier writes count as clean afterwards. */
struct lost { dev_t dev; ino_t ino; char path[TEXT_LEN]; };
static struct lost all_lost[64];
static _Atomic size_t lost_count;
static pthread_mutex_t losing = PTHREAD_MUTEX_INITIALIZER;

static int path_of(int fd, char *path) {
    char link[32];
    sprintf(link, "/proc/self/fd/%d", fd);
    ssize_t len = readlink(link, path, TEXT_LEN - 1);
    if (len < 0) return 0;
    path[len] = 0;
    if (strncmp(path, below, below_len) != 0) return 0;
    /* RocksDB's info log is exempt. */
    const char *name = strrchr(path, '/') + 1;
    return strcmp(name, "LOG") != 0;
}

static int is_lost(int fd, const char *path) {
    struct stat of;
    if (!lost_count || fstat(fd, &of) != 0) return 0;
    for (size_t at = 0; at < lost_count; at++) {
        struct lost *lost = &all_lost[at];
        if (lost->dev == of.st_dev && lost->ino == of.st_ino && strcmp(lost->path, path) == 0) return 1;
    }
    return 0;
}

static void lose(int fd, const char *path) {
    struct stat of;
    pthread_mutex_lock(&losing);
    if (fstat(fd, &of) == 0 && lost_count < sizeof all_lost / sizeof *all_lost) {
        struct lost *lost = &all_lost[lost_count];
        lost->dev = of.st_dev;
        lost->ino = of.st_ino;
        strcpy(lost->path, path);
        lost_count++;
    }
    pthread_mutex_unlock(&losing);
}

/* Resolves lazily, because calls can arrive before this library's constructor runs. */
#define RAW(...) ((real_syscall ? (void)0 : resolve()), real_syscall(__VA_ARGS__))

static int takes_one(_Atomic uint64_t *left) {
    uint64_t has = *left;
    while (has > 0)
        if (atomic_compare_exchange_weak(left, &has, has - 1)) return 1;
    return 0;
}

static void sleep_us(uint64_t us) {
    struct timespec pause = {(time_t)(us / 1000000), (long)(us % 1000000 * 1000)};
    real_clock_nanosleep(CLOCK_MONOTONIC, 0, &pause, NULL);
}

/* The error number of the failure that this thread has just decided on. */
static _Thread_local int next_error __attribute__((tls_model("initial-exec")));

static int strikes(void) {
    page[OUTAGE_FAILED]++;
    next_error = (int)page[OUTAGE_ERROR];
    return 1;
}

static int in_outage(int fd, enum call call) {
    uint64_t calls = page ? page[OUTAGE_CALLS] : 0;
    if (!calls) return 0;
    char path[TEXT_LEN];
    int before = errno;
    int is_direct = call == READ && calls >> DIRECT_READ & 1 && fcntl(fd, F_GETFL) & O_DIRECT;
    int is_hit = (calls >> call & 1 || is_direct) && path_of(fd, path);
    errno = before;
    return is_hit && strikes();
}

enum verdict { PROCEEDS, FAILS, DOES_NOTHING };

static enum verdict decide(int fd, enum call call) {
    if (!page) return PROCEEDS;
    if (in_outage(fd, call)) return FAILS;
    uint64_t delay_us = page[DELAY_US + call];
    if (!delay_us && !page[FAIL + call] && !(call == SYNC && lost_count)) return PROCEEDS;
    int before = errno;
    char path[TEXT_LEN], only[TEXT_LEN];
    int is_target = path_of(fd, path);
    errno = before;
    if (!is_target) return PROCEEDS;
    if (delay_us) {
        page[DELAYED]++;
        sleep_us(delay_us);
    }
    if (call == SYNC && is_lost(fd, path)) return DOES_NOTHING;
    memcpy(only, (const void *)(page + ONLY), sizeof only);
    only[TEXT_LEN - 1] = 0;
    if (!strstr(path, only) || !takes_one(page + FAIL + call)) return PROCEEDS;
    if (call == SYNC) lose(fd, path);
    if (page[FAILED]++ == 0) {
        strcpy((char *)(page + FAILED_PATH), path);
        page[FAILED_CALL] = (uint64_t)call + 1;
    }
    next_error = EIO;
    return FAILS;
}

static ssize_t fail(void) {
    errno = next_error;
    return -1;
}

/* A failed write still stores half of its data. */
ssize_t write(int fd, const void *bytes, size_t count) {
    if (decide(fd, WRITE) == PROCEEDS) return RAW(SYS_write, fd, bytes, count);
    RAW(SYS_write, fd, bytes, count / 2);
    return fail();
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    if (decide(fd, WRITE) == PROCEEDS) return RAW(SYS_pwrite64, fd, bytes, count, at);
    RAW(SYS_pwrite64, fd, bytes, count / 2, at);
    return fail();
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t at) { return pwrite64(fd, bytes, count, at); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    if (decide(fd, WRITE) == PROCEEDS) return RAW(SYS_writev, fd, parts, count);
    RAW(SYS_writev, fd, parts, count / 2);
    return fail();
}

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t at) {
    if (decide(fd, WRITE) == PROCEEDS) return RAW(SYS_pwritev, fd, parts, count, at, 0L);
    RAW(SYS_pwritev, fd, parts, count / 2, at, 0L);
    return fail();
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) { return pwritev64(fd, parts, count, at); }

ssize_t read(int fd, void *bytes, size_t count) {
    return decide(fd, READ) == PROCEEDS ? RAW(SYS_read, fd, bytes, count) : fail();
}

static int is_counted_table(int fd) {
    char path[TEXT_LEN];
    /* The path of a deleted file has a further suffix. */
    return page && page[TABLE_MODE] != IGNORED && path_of(fd, path) && strstr(strrchr(path, '/'), ".sst");
}

/* RocksDB reads table files only with this call. */
ssize_t pread64(int fd, void *bytes, size_t count, off64_t at) {
    if (decide(fd, READ) != PROCEEDS) return fail();
    if (!is_counted_table(fd)) return RAW(SYS_pread64, fd, bytes, count, at);
    uint64_t in_flight = ++page[TABLE_IN_FLIGHT], most = page[TABLE_MOST];
    while (most < in_flight && !atomic_compare_exchange_weak(page + TABLE_MOST, &most, in_flight)) {}
    while (page[TABLE_MODE] == HELD) sleep_us(10000);
    if (page[TABLE_DELAY_US]) sleep_us(page[TABLE_DELAY_US]);
    ssize_t done = RAW(SYS_pread64, fd, bytes, count, at);
    page[TABLE_READS]++;
    if (done > 0) page[TABLE_BYTES] += (uint64_t)done;
    page[TABLE_IN_FLIGHT]--;
    return done;
}

ssize_t pread(int fd, void *bytes, size_t count, off_t at) { return pread64(fd, bytes, count, at); }

ssize_t preadv64(int fd, const struct iovec *parts, int count, off64_t at) {
    return decide(fd, READ) == PROCEEDS ? RAW(SYS_preadv, fd, parts, count, at, 0L) : fail();
}

ssize_t preadv(int fd, const struct iovec *parts, int count, off_t at) { return preadv64(fd, parts, count, at); }

static int hangs(const char *path) {
    if (!page[HANG]) return 0;
    char suffix[TEXT_LEN];
    memcpy(suffix, (const void *)(page + HANG_SUFFIX), sizeof suffix);
    suffix[TEXT_LEN - 1] = 0;
    size_t len = strlen(path), suffix_len = strlen(suffix);
    return len >= suffix_len && strcmp(path + len - suffix_len, suffix) == 0;
}

static void wait_for_release(int fd) {
    char path[TEXT_LEN];
    if (!page || !page[HANG] || !path_of(fd, path) || !hangs(path)) return;
    page[HUNG]++;
    const struct timespec poll = {0, 10 * 1000 * 1000};
    while (hangs(path)) real_clock_nanosleep(CLOCK_MONOTONIC, 0, &poll, NULL);
}

static int sync_by(int fd, long number) {
    wait_for_release(fd);
    switch (decide(fd, SYNC)) {
        case FAILS: return (int)fail();
        case DOES_NOTHING: return 0;
        default: return (int)RAW(number, fd);
    }
}

int fsync(int fd) { return sync_by(fd, SYS_fsync); }

int fdatasync(int fd) { return sync_by(fd, SYS_fdatasync); }

int fallocate64(int fd, int mode, off64_t at, off64_t count) {
    if (decide(fd, ALLOCATE) == PROCEEDS) return (int)RAW(SYS_fallocate, fd, mode, at, count);
    return (int)fail();
}

int fallocate(int fd, int mode, off_t at, off_t count) { return fallocate64(fd, mode, at, count); }

/* Clocks. */

#define SECOND 1000000000LL

/* Returns the clock's offset in the page, or zero if the clock is not controlled. */
static uint64_t place_of(clockid_t clock) {
    if (!page) return 0;
    switch (clock) {
        case CLOCK_MONOTONIC: case CLOCK_MONOTONIC_COARSE: case CLOCK_MONOTONIC_RAW: case CLOCK_BOOTTIME: return CLOCK;
        case CLOCK_REALTIME: case CLOCK_REALTIME_COARSE: return DAY;
        default: return 0;
    }
}

/* A linear mapping from real time to node time. The rate is never zero. */
struct segment { int64_t real_ns, own_ns, rate; };

static struct segment segment_at(uint64_t place) {
    return (struct segment){(int64_t)page[place], (int64_t)page[place + 1], (int64_t)page[place + 2]};
}

static void segments(uint64_t clock, struct segment *before, struct segment *now) {
    uint64_t first, second;
    do {
        first = page[clock + SEQUENCE];
        *before = segment_at(clock + BEFORE);
        *now = segment_at(clock + NOW);
        second = page[clock + SEQUENCE];
    } while (first != second || first % 2 == 1);
    if (page[clock + SEEN] != first) page[clock + SEEN] = first;
}

static int64_t scaled(int64_t ns, int64_t by, int64_t of) { return (int64_t)((__int128)ns * by / of); }

static int64_t own_of_real(uint64_t clock, int64_t real) {
    struct segment before, now;
    segments(clock, &before, &now);
    const struct segment *in = real < now.real_ns ? &before : &now;
    return in->own_ns + scaled(real - in->real_ns, in->rate, 1000000);
}

static int64_t real_of_own(uint64_t clock, int64_t own) {
    struct segment before, now;
    segments(clock, &before, &now);
    const struct segment *in = own < now.own_ns ? &before : &now;
    return in->real_ns + scaled(own - in->own_ns, 1000000, in->rate);
}

static int64_t to_ns(const struct timespec *time) { return (int64_t)time->tv_sec * SECOND + time->tv_nsec; }

static struct timespec from_ns(int64_t ns) {
    if (ns < 0) ns = 0;
    return (struct timespec){(time_t)(ns / SECOND), (long)(ns % SECOND)};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!real_clock_gettime) resolve();
    int done = real_clock_gettime(clock, time);
    uint64_t place = place_of(clock);
    if (done != 0 || !place) return done;
    int64_t suspended = clock == CLOCK_BOOTTIME ? (int64_t)page[SUSPENDED_NS] : 0;
    *time = from_ns(own_of_real(place, to_ns(time)) + suspended);
    return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    struct timespec now;
    int done = clock_gettime(CLOCK_REALTIME, &now);
    if (done == 0) *time = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return done;
}

time_t time(time_t *copy) {
    struct timespec now = {0};
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}

/* Absolute deadlines are converted to real time. A clock change during the wait has no effect on it. */
int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    uint64_t place = place_of(clock);
    if (!(flags & TIMER_ABSTIME) || !place) return real_clock_nanosleep(clock, flags, time, left);
    struct timespec real = from_ns(real_of_own(place, to_ns(time)));
    return real_clock_nanosleep(clock, flags, &real, left);
}

int pthread_cond_clockwait(pthread_cond_t *cond, pthread_mutex_t *mutex, clockid_t clock, const struct timespec *time) {
    uint64_t place = place_of(clock);
    if (!place) return real_cond_clockwait(cond, mutex, clock, time);
    struct timespec real = from_ns(real_of_own(place, to_ns(time)));
    return real_cond_clockwait(cond, mutex, clock, &real);
}

long syscall(long number, ...) {
    long of[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) of[at] = va_arg(list, long);
    va_end(list);
    struct timespec real;
    const struct timespec *until = (const struct timespec *)of[3];
    /* Only this futex operation takes an absolute deadline; the others take a duration. */
    if (number == SYS_futex && page && (of[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && until) {
        real = from_ns(real_of_own(of[1] & FUTEX_CLOCK_REALTIME ? DAY : CLOCK, to_ns(until)));
        of[3] = (long)&real;
    }
    return RAW(number, of[0], of[1], of[2], of[3], of[4], of[5]);
}
