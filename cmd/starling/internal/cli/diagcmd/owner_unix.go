//go:build unix

package diagcmd

import (
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// ownedByOtherUser reports whether dir belongs to a user other than the current one and, if so,
// returns that user's name.
func ownedByOtherUser(dir string) (name string, other bool) {
	info, err := os.Stat(dir)
	if err != nil {
		return "", false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(stat.Uid) == os.Geteuid() {
		return "", false
	}
	name = strconv.Itoa(int(stat.Uid))
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	return name, true
}
