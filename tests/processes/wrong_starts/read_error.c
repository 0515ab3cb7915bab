/* Preloaded into a process, this fails each read of the file that UNREADABLE names. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int file) {
    const char *path = getenv("UNREADABLE");
    struct stat named, opened;
    if (!path || stat(path, &named) || fstat(file, &opened)) return 0;
    if (named.st_dev != opened.st_dev || named.st_ino != opened.st_ino) return 0;
    errno = EIO;
    return 1;
}

ssize_t read(int file, void *bytes, size_t count) {
    return fails(file) ? -1 : syscall(SYS_read, file, bytes, count);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    return fails(file) ? -1 : syscall(SYS_pread64, file, bytes, count, offset);
}
