package sysmem

import (
	"io/fs"
	"path"
	"slices"
	"strings"
)

// unlimited is the smallest cgroup limit that is treated as "no limit". Cgroup v1 reports the
// absence of a limit as a number just below 2^63; the exact number depends on the page size.
const unlimited = 1 << 62

// cgroupLimit returns the lowest memory limit of the process's cgroup and its visible ancestors. It
// checks both cgroup versions, because a host can mount both.
//
// The library automemlimit ignores memory.high (systemd's MemoryHigh), so a node would size its caches
// beyond the point at which the kernel throttles it.
func cgroupLimit(root fs.FS) Limit {
	var lowest Limit
	membership := readText(root, "/proc/self/cgroup")
	for line := range strings.Lines(readText(root, "/proc/self/mountinfo")) {
		m, ok := parseMount(line)
		if !ok {
			continue
		}
		for _, dir := range m.dirsDownTo(cgroupPath(membership, m.v2)) {
			lowest = lowest.Min(dirLimit(root, dir, m.v2))
		}
	}
	return lowest
}

// dirLimit returns the memory limit of the cgroup in dir.
func dirLimit(root fs.FS, dir string, v2 bool) Limit {
	text := func(file string) string { return readText(root, path.Join(dir, file)) }
	limit := func(file string, bytes uint64) Limit {
		if bytes == 0 || bytes >= unlimited {
			return Limit{}
		}
		return Limit{bytes, "cgroup " + file}
	}
	value := func(file string) Limit { return limit(file, parseNumber(text(file))) }
	if v2 {
		// The kernel does not kill a process above memory.high, but it throttles the process.
		return value("memory.max").Min(value("memory.high"))
	}
	// The hierarchical limit also covers ancestors that are not visible inside a container.
	const inherited = "hierarchical_memory_limit"
	return value("memory.limit_in_bytes").Min(limit(inherited, numberAfter(text("memory.stat"), inherited)))
}

// cgroupPath returns the process's cgroup in the v2 hierarchy or in the v1 memory hierarchy, or ""
// if it has none. membership is the text of /proc/self/cgroup, in which each line has the form
// ID:CONTROLLERS:PATH.
func cgroupPath(membership string, v2 bool) string {
	for line := range strings.Lines(membership) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) == 3 && (v2 && fields[0] == "0" || !v2 && includesMemoryController(fields[1])) {
			return fields[2]
		}
	}
	return ""
}

func includesMemoryController(list string) bool {
	return slices.Contains(strings.Split(list, ","), "memory")
}

// mount is a mounted cgroup hierarchy that can hold memory limits.
type mount struct {
	root string // path of the cgroup mounted at dir; in a container, often not "/"
	dir  string // mount point
	v2   bool   // true for cgroup v2, false for v1
}

// mountEscapes decodes the octal escapes in the paths of /proc/self/mountinfo.
var mountEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// parseMount parses a line of /proc/self/mountinfo. It returns false unless the line describes a
// cgroup hierarchy that can hold memory limits. The format is: ID PARENT DEVICE ROOT DIR OPTIONS
// [TAG...] - TYPE SOURCE SUPERBLOCK-OPTIONS.
func parseMount(line string) (mount, bool) {
	before, after, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
	location, filesystem := strings.Split(before, " "), strings.Split(after, " ")
	if len(location) < 5 || len(filesystem) < 3 {
		return mount{}, false
	}
	m := mount{mountEscapes.Replace(location[3]), mountEscapes.Replace(location[4]), filesystem[0] == "cgroup2"}
	return m, m.v2 || filesystem[0] == "cgroup" && includesMemoryController(filesystem[2])
}

// dirsDownTo returns the directories from the mount point down to the given cgroup. It returns nil
// if the cgroup is outside the mount. The path of a cgroup outside the process's cgroup namespace
// starts with "/..".
func (m mount) dirsDownTo(cgroup string) []string {
	below, inside := strings.CutPrefix(cgroup+"/", strings.TrimSuffix(m.root, "/")+"/")
	if cgroup == "" || !inside || strings.HasPrefix(below, "../") {
		return nil
	}
	dirs := []string{m.dir}
	for name := range strings.SplitSeq(below, "/") {
		if name != "" {
			dirs = append(dirs, path.Join(dirs[len(dirs)-1], name))
		}
	}
	return dirs
}
