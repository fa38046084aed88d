package sysmem

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// fakeRootFS maps the paths of a fake root file system to their contents.
type fakeRootFS map[string]string

func (files fakeRootFS) readLimits(t *testing.T, physical uint64) Limits {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return readFromFS(os.DirFS(root), physical)
}

const (
	procCgroupPath = "proc/self/cgroup"
	mountInfoPath  = "proc/self/mountinfo"
	mountV2        = "30 22 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate"
	mountV1        = "35 31 0:32 / /cg/memory rw - cgroup cgroup rw,memory"
	unlimitedV1    = "9223372036854771712"
)

var cgroupCases = []struct {
	name  string
	files fakeRootFS
	want  Limit
}{
	{"no cgroups", fakeRootFS{}, Limit{}},
	{"v2 namespace", fakeRootFS{procCgroupPath: "0::/", mountInfoPath: mountV2, "cg/memory.max": "500"},
		Limit{500, "cgroup memory.max"}},
	{"v2 unlimited", fakeRootFS{procCgroupPath: "0::/a", mountInfoPath: mountV2, "cg/a/memory.max": "max"}, Limit{}},
	{"v2 above the machine", fakeRootFS{procCgroupPath: "0::/", mountInfoPath: mountV2, "cg/memory.max": "9000"},
		Limit{}},
	{"v2 lowest ancestor", fakeRootFS{
		procCgroupPath: "0::/a/b:1/c", mountInfoPath: mountV2, "cg/other/memory.max": "100",
		"cg/a/memory.max": "700", "cg/a/b:1/memory.max": "300", "cg/a/b:1/c/memory.max": "500",
	}, Limit{300, "cgroup memory.max"}},
	{"v2 throttle limit", fakeRootFS{
		procCgroupPath: "0::/a", mountInfoPath: mountV2, "cg/a/memory.max": "500", "cg/a/memory.high": "400",
	}, Limit{400, "cgroup memory.high"}},
	{"v2 outside the namespace", fakeRootFS{procCgroupPath: "0::/../a", mountInfoPath: mountV2, "cg/memory.max": "500"},
		Limit{}},
	{"v1 beside v2", fakeRootFS{
		procCgroupPath: "5:cpu:/x\n4:memory:/a/b\n0::/", mountInfoPath: mountV2 + "\n" + mountV1,
		"cg/memory/x/memory.limit_in_bytes": "100", "cg/memory/a/memory.limit_in_bytes": "600",
		"cg/memory/a/b/memory.limit_in_bytes": unlimitedV1,
	}, Limit{600, "cgroup memory.limit_in_bytes"}},
	{"v1 hidden ancestor", fakeRootFS{
		procCgroupPath: "4:memory:/", mountInfoPath: mountV1, "cg/memory/memory.limit_in_bytes": unlimitedV1,
		"cg/memory/memory.stat": "cache 1\nhierarchical_memory_limit 200\nhierarchical_memsw_limit 100",
	}, Limit{200, "cgroup hierarchical_memory_limit"}},
	{"v1 subtree mounted at an escaped path", fakeRootFS{
		procCgroupPath: `4:cpu,memory:/pod\x2d1/a`, "c g/a/memory.limit_in_bytes": "500",
		mountInfoPath: `35 31 0:32 /pod\134x2d1 /c\040g ro - cgroup cgroup rw,cpu,memory`,
	}, Limit{500, "cgroup memory.limit_in_bytes"}},
	{"mount of a different cgroup", fakeRootFS{
		procCgroupPath: "0::/ab", mountInfoPath: "30 22 0:26 /a /cg rw - cgroup2 cgroup2 rw", "cg/memory.max": "500",
	}, Limit{}},
	{"malformed files", fakeRootFS{
		procCgroupPath: "0\n\n0::/a", mountInfoPath: "1 2 - cgroup2\n\n" + mountV2,
		"cg/memory.max": "500", "cg/a/memory.max": "-1", "cg/a/memory.high": "",
	}, Limit{500, "cgroup memory.max"}},
}

func TestCgroupLimit(t *testing.T) {
	for _, c := range cgroupCases {
		if got := c.files.readLimits(t, 8000).Cgroup; got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestMachineMemory(t *testing.T) {
	if got := (fakeRootFS{
		"proc/meminfo": "MemTotal:   3 kB\nMemFree: 1 kB",
	}).readLimits(t, 8000); got.Machine.Bytes != 3072 {
		t.Errorf("with /proc/meminfo: got %+v, want 3072 bytes", got)
	}
	if got := (fakeRootFS{}).readLimits(t, 8000); got.Machine.Bytes != 8000 {
		t.Errorf("without /proc/meminfo: got %+v, want 8000 bytes", got)
	}
	noLimit := fakeRootFS{
		procCgroupPath: "4:memory:/", mountInfoPath: mountV1, "cg/memory/memory.limit_in_bytes": unlimitedV1,
	}
	if got := noLimit.readLimits(t, 0); got != (Limits{}) {
		t.Errorf("with unknown memory: got %+v, want no limits", got)
	}
	if got := physicalMemory(); got < 64<<20 && (runtime.GOOS == "linux" || runtime.GOOS == "darwin") {
		t.Errorf("this machine has %d bytes of memory, want at least 64 MiB", got)
	}
}
