/* Holds the named files open until it is killed, as a backup program does. Other programs cannot
 * rename or remove them, and can write only those that already had a writer. */
#include <stdio.h>
#include <windows.h>

static BOOL hold(const char *path, DWORD share_mode) {
    HANDLE file = CreateFileA(path, GENERIC_READ, share_mode, NULL, OPEN_EXISTING, 0, NULL);
    return file != INVALID_HANDLE_VALUE;
}

int main(int count, char **paths) {
    int held = 0;
    /* A running node may have removed some of the files since they were listed. */
    for (int at = 1; at < count; at++) {
        if (hold(paths[at], FILE_SHARE_READ) || hold(paths[at], FILE_SHARE_READ | FILE_SHARE_WRITE)) {
            held++;
        }
    }
    if (held == 0) {
        fputs("cannot open any of the files\n", stderr);
        return 1;
    }
    printf("holding %d files\n", held);
    fflush(stdout);
    Sleep(INFINITE);
}
