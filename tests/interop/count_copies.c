// Preloaded into a process, it adds up the bytes of large copies in the file that COPIES names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

enum { LARGE = 2048 };

static uint64_t *copied;
static void *(*move)(void *, const void *, size_t);

__attribute__((constructor)) static void begin(void) {
    move = dlsym(RTLD_NEXT, "memmove");
    copied = mmap(NULL, sizeof *copied, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COPIES"), O_RDWR), 0);
}

void *memmove(void *to, const void *from, size_t bytes) {
    if (bytes >= LARGE) {
        __atomic_fetch_add(copied, bytes, __ATOMIC_RELAXED);
    }
    return move(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }
