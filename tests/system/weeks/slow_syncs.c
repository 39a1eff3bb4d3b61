/* Preloaded by machine.py. A sync on the data disk takes as many milliseconds as the file
 * $SYNC_DELAY_FILE has bytes, and one on the share takes as long as over a network. */
#include <linux/magic.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

enum { TICK_MS = 20 };

static long delay_ms(int file) {
    struct statfs volume;
    struct stat setting;
    if (fstatfs(file, &volume) || volume.f_type != EXT4_SUPER_MAGIC) return TICK_MS;
    return stat(getenv("SYNC_DELAY_FILE"), &setting) ? 0 : setting.st_size;
}

static int sync_late(long call, int file) {
    for (long waited = 0; waited < delay_ms(file); waited += TICK_MS) usleep(TICK_MS * 1000);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
