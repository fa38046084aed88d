//go:build linux

package kubernetes_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/test/compat/checklist"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
)

// isolatedEnv marks the process that isolate starts. Its value is the parent's buildDir.
const isolatedEnv = "KUBELETS_TEST_DIR"

const cniDir = "/usr/lib/cni"

// previousImage is the last release. Its sources are in buildPath("previous").
const previousImage = "registry.example/starling:previous"

var previousRelease = release.All[len(release.All)-1]

var buildPrevious = sync.OnceValue(func() error {
	return checklist.BuildRelease(previousRelease, repoRoot, buildPath("previous"), buildPath("images/previous"))
})

var buildContainerImages = sync.OnceValue(func() error {
	dir := buildPath("images")
	if err := errors.Join(buildTools(), buildCLI(), buildPrevious(),
		exec.Command("cp", toolPath("pause"), dir).Run()); err != nil {
		return err
	}
	_, documentedTag, _ := strings.Cut(documentedImage, ":")
	if out, err := exec.Command("testdata/images", dir, "dev", documentedTag).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to build the images: %w\n%s", err, out)
	}
	return nil
})

// isolate runs the body of a top-level test in a child process with its own network, mount and PID
// namespaces. The network has no route out, and no process or mount outlives the test.
func isolate(t *testing.T, body func()) {
	if os.Getenv(isolatedEnv) != "" {
		body()
		return
	}
	long.Test(t)
	skipUnlessKubeletsCanRun(t)
	previousRelease.RequireCommit(t, repoRoot)
	if err := buildContainerImages(); err != nil {
		t.Fatal(err)
	}
	// The mounts hide the host's sockets and name servers. The shell stays, to reap orphans.
	const setUp = `mount -t tmpfs tmpfs /run
		[ ! -e /etc/resolv.conf ] || mount --bind /dev/null /etc/resolv.conf
		ip link set lo up
		ip link add lan address 02:00:00:00:00:01 up type bridge
		sysctl -q net.ipv4.ip_forward=1 net.ipv4.conf.{all,default,lan}.send_redirects=0
		"$@" & wait $!`
	cmd := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child",
		"bash", "-ec", setUp, "init", os.Args[0], "-test.v", "-test.timeout=1h", "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{
		isolatedEnv + "=" + buildDir, "PATH=" + toolDir + ":" + os.Getenv("PATH"),
		"XDG_CACHE_HOME=" + filepath.Dir(toolDir), "TMPDIR=" + t.TempDir(),
	}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := errors.Join(cmd.Run(), removeCgroups()); err != nil {
		t.Error(err)
	}
}

func skipUnlessKubeletsCanRun(t *testing.T) {
	t.Helper()
	if _, err := os.Stat("/sys/fs/cgroup/memory"); err != nil || os.Getuid() != 0 {
		t.Skip("real kubelets need root and cgroup v1")
	}
	for _, tool := range []string{"containerd", "ctr", "runc", "ip", "iptables", "sysctl", cniDir + "/ptp"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("%v; install containerd, containernetworking-plugins, iproute2, iptables and procps", err)
		}
	}
	if err := exec.Command("docker", "info").Run(); err != nil {
		t.Skipf("building the images needs Docker: %v", err)
	}
}

// cgroupPrefix starts the names of the machines' cgroups. It is unique to this run.
func cgroupPrefix() string { return filepath.Base(buildDir) }

// removeCgroups retries, because a cgroup is busy for a moment after its last process has exited.
func removeCgroups() error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		out, err := exec.Command("find", "/sys/fs/cgroup", "-type", "d", "-path", "*/"+cgroupPrefix()+"-*",
			"-delete").CombinedOutput()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("failed to remove the cgroups: %w\n%s", err, out)
		}
	}
}
