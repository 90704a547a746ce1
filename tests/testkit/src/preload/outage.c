
/* Calls that only an outage fails. mod.rs appends this file to preload.c. */

/* Whether an outage fails a call on `path`, which is relative to the directory `dir` unless it is absolute. */
static int path_fails(int dir, const char *path, enum call call) {
    if (!page || !(page[OUTAGE_CALLS] >> call & 1)) return 0;
    char link[32], full[2 * TEXT_LEN] = "";
    int before = errno;
    if (path[0] != '/') {
        sprintf(link, dir == AT_FDCWD ? "/proc/self/cwd" : "/proc/self/fd/%d", dir);
        ssize_t len = readlink(link, full, TEXT_LEN - 1);
        if (len >= 0) strcpy(full + len, "/");
    }
    errno = before;
    strncat(full, path, TEXT_LEN - 2);
    strcat(full, "/");
    return strncmp(full, below, below_len) == 0 && strikes();
}

#define UNLESS_FAILING(dir, path, call, ...) (path_fails(dir, path, call) ? (int)fail() : (int)RAW(__VA_ARGS__))

#define OPEN_AT(dir)                                                               \
    va_list list;                                                                  \
    va_start(list, flags);                                                         \
    mode_t mode = va_arg(list, mode_t);                                            \
    va_end(list);                                                                  \
    return UNLESS_FAILING(dir, path, OPEN, SYS_openat, dir, path, flags, mode)

int open(const char *path, int flags, ...) { OPEN_AT(AT_FDCWD); }
int open64(const char *path, int flags, ...) { OPEN_AT(AT_FDCWD); }
int openat(int dir, const char *path, int flags, ...) { OPEN_AT(dir); }
int openat64(int dir, const char *path, int flags, ...) { OPEN_AT(dir); }

/* RocksDB reads its manifest through a stream, whose own reads cannot be intercepted. */
FILE *fopen(const char *path, const char *mode) {
    if (path_fails(AT_FDCWD, path, OPEN)) return fail(), NULL;
    return ((FILE * (*)(const char *, const char *)) dlsym(RTLD_NEXT, "fopen"))(path, mode);
}

DIR *opendir(const char *path) {
    if (path_fails(AT_FDCWD, path, LIST) || path_fails(AT_FDCWD, path, OPEN)) return fail(), NULL;
    return ((DIR * (*)(const char *)) dlsym(RTLD_NEXT, "opendir"))(path);
}

#define STAT_AT(flags) return UNLESS_FAILING(AT_FDCWD, path, STAT, SYS_newfstatat, AT_FDCWD, path, of, flags)

int stat(const char *path, struct stat *of) { STAT_AT(0); }
int stat64(const char *path, struct stat64 *of) { STAT_AT(0); }
int lstat(const char *path, struct stat *of) { STAT_AT(AT_SYMLINK_NOFOLLOW); }
/* Programs that were built with glibc before 2.33 call this one. */
int __xstat(int version __attribute__((unused)), const char *path, struct stat *of) { STAT_AT(0); }

int statx(int dir, const char *path, int flags, unsigned mask, struct statx *of) {
    /* Rust probes for this call with a null path, although the header declares it non-null. */
    const char *volatile given = path;
    if (given && path_fails(dir, given, STAT)) return (int)fail();
    return (int)RAW(SYS_statx, dir, given, flags, mask, of);
}

int access(const char *path, int mode) { return UNLESS_FAILING(AT_FDCWD, path, STAT, SYS_faccessat, AT_FDCWD, path, mode); }

int rename(const char *from, const char *to) {
    return UNLESS_FAILING(AT_FDCWD, to, RENAME, SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int linkat(int from_dir, const char *from, int dir, const char *to, int flags) {
    return UNLESS_FAILING(dir, to, LINK, SYS_linkat, from_dir, from, dir, to, flags);
}

int link(const char *from, const char *to) { return linkat(AT_FDCWD, from, AT_FDCWD, to, 0); }

int unlinkat(int dir, const char *path, int flags) { return UNLESS_FAILING(dir, path, REMOVE, SYS_unlinkat, dir, path, flags); }
int unlink(const char *path) { return unlinkat(AT_FDCWD, path, 0); }
int rmdir(const char *path) { return unlinkat(AT_FDCWD, path, AT_REMOVEDIR); }

int mkdir(const char *path, mode_t mode) { return UNLESS_FAILING(AT_FDCWD, path, MAKE_DIR, SYS_mkdirat, AT_FDCWD, path, mode); }

int ftruncate64(int fd, off64_t len) { return in_outage(fd, ALLOCATE) ? (int)fail() : (int)RAW(SYS_ftruncate, fd, len); }
int ftruncate(int fd, off_t len) { return ftruncate64(fd, len); }
