// Package sysmem reports how much memory the operating system lets this process use.
package sysmem

import (
	"io/fs"
	"os"
	"strconv"
	"strings"
)

// Limit is an upper bound on the memory of the process. The zero value means that no bound is
// known.
type Limit struct {
	Bytes uint64
	// Source describes the origin of the bound, for logs and error messages.
	Source string
}

// Min returns the lower of two limits, or l if they are equal. It ignores an unknown limit.
func (l Limit) Min(other Limit) Limit {
	if l.Bytes == 0 || other.Bytes != 0 && other.Bytes < l.Bytes {
		return other
	}
	return l
}

// Limits holds the bounds that the operating system imposes.
type Limits struct {
	// Machine is the machine's physical memory.
	Machine Limit
	// Cgroup is the lowest limit of the process's cgroup and its ancestors. It is zero unless it is
	// lower than Machine.
	Cgroup Limit
}

// Read returns the current limits. It knows the machine's memory on Linux and macOS, and cgroup
// limits (v1 and v2) on Linux. It ignores files that it cannot read or parse.
func Read() Limits { return readFromFS(os.DirFS("/"), physicalMemory()) }

// readFromFS returns the limits found in the file system root. physical is the machine's memory according
// to a system call. readFromFS prefers /proc/meminfo, because LXC reports a container's memory only
// there. It falls back to physical if the file is hidden, for example by systemd's ProcSubset=pid.
func readFromFS(root fs.FS, physical uint64) Limits {
	var l Limits
	if kib := numberAfter(readText(root, "/proc/meminfo"), "MemTotal:"); kib > 0 {
		physical = kib << 10
	}
	if physical > 0 {
		l.Machine = Limit{physical, "machine memory"}
	}
	if cgroup := cgroupLimit(root); l.Machine.Min(cgroup) != l.Machine {
		l.Cgroup = cgroup
	}
	return l
}

// readText returns the contents of the file at an absolute path, or "" if it is unreadable.
func readText(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	return string(text)
}

// numberAfter returns the number that follows key at the start of a line, or 0 if there is none.
func numberAfter(text, key string) uint64 {
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == key {
			return parseNumber(fields[1])
		}
	}
	return 0
}

// parseNumber returns 0 for anything but a decimal number, including cgroup v2's "max".
func parseNumber(text string) uint64 {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil {
		return 0
	}
	return n
}
