// slow_host.py preloads this into a node. It delays the node's disk, and gives its connections a source address of their own.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ({ static typeof(name) *_Atomic found; found ? found : (found = dlsym(RTLD_NEXT, #name)); })

enum { SECOND_NS = 1000000000, INODES = 65521 };

// The class `Disk` of slow_host.py, in a file that both processes map.
static struct {
  atomic_llong stalled_until_ns, sync_ns, byte_ns, delays;
} *disk;
static atomic_llong unsynced_bytes[INODES], queue_end_ns;

__attribute__((constructor)) static void map_disk(void) {
  int file = open(getenv("SLOW_HOST_DISK"), O_RDWR);
  disk = mmap(NULL, sizeof *disk, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (disk == MAP_FAILED) abort();
  close(file);
}

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void delay_until(long long ns) {
  while (now_ns() < ns) {
    disk->delays++;
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &(struct timespec){ns / SECOND_NS, ns % SECOND_NS}, NULL);
  }
}

// Waits while the disk stalls, and returns the counter of the file's unsynced bytes.
// Returns NULL for a socket or the standard output, and for a calm disk, which so costs no system call.
static atomic_llong *access_file(int fd) {
  struct stat status;
  if (fd <= STDERR_FILENO || (!disk->byte_ns && disk->stalled_until_ns < now_ns())) return NULL;
  if (fstat(fd, &status) || !S_ISREG(status.st_mode)) return NULL;
  delay_until(disk->stalled_until_ns);
  return &unsynced_bytes[status.st_ino % INODES];
}

static ssize_t after_write(int fd, ssize_t written) {
  atomic_llong *unsynced = written > 0 ? access_file(fd) : NULL;
  if (unsynced) *unsynced += written;
  return written;
}

// The disk takes the bytes of all syncs in their order, so a small sync waits for a large one before it.
static int before_sync(int fd) {
  atomic_llong *unsynced = access_file(fd);
  long long cost = unsynced ? atomic_exchange(unsynced, 0) * disk->byte_ns : 0;
  long long now = now_ns(), previous = queue_end_ns, end;
  do end = (previous > now ? previous : now) + cost;
  while (!atomic_compare_exchange_weak(&queue_end_ns, &previous, end));
  delay_until(end + disk->sync_ns);
  return fd;
}

ssize_t write(int fd, const void *bytes, size_t len) { return after_write(fd, REAL(write)(fd, bytes, len)); }
ssize_t writev(int fd, const struct iovec *parts, int len) { return after_write(fd, REAL(writev)(fd, parts, len)); }
ssize_t pwrite64(int fd, const void *bytes, size_t len, off64_t at) { return after_write(fd, REAL(pwrite64)(fd, bytes, len, at)); }
int fsync(int fd) { return REAL(fsync)(before_sync(fd)); }
int fdatasync(int fd) { return REAL(fdatasync)(before_sync(fd)); }
int sync_file_range(int fd, off64_t at, off64_t len, unsigned flags) { return REAL(sync_file_range)(before_sync(fd), at, len, flags); }

int connect(int fd, const struct sockaddr *target, socklen_t len) {
  struct sockaddr_in source = {.sin_family = AF_INET};
  inet_pton(AF_INET, getenv("SLOW_HOST_SOURCE"), &source.sin_addr);
  if (target->sa_family == AF_INET && bind(fd, (struct sockaddr *)&source, sizeof source)) return -1;
  return REAL(connect)(fd, target, len);
}
