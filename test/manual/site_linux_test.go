package manual

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

const (
	// isolatedEnv marks the process that withSite starts. Its value is the path of the starling binary.
	isolatedEnv = "PRODUCTION_TEST_BINARY"
	// siteDir has the machines' disks and everything that they share. It exists only in the test's mount namespace.
	siteDir = "/run/site"

	// s3Addr is the address of the test's process on the machines' network.
	s3Addr, workstationAddr = "10.0.0.200", "10.0.0.100"

	// siteTimeout bounds each command and each wait.
	siteTimeout = 10 * time.Minute
)

// prepareSite builds the network, and copies what the machines need.
const prepareSite = `mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/site/shared
cp -r testdata/machine/* /run/site
chmod -R a+rX /run/site
ip link set lo up
ip link add name lan up type bridge
ip address add ` + s3Addr + `/24 dev lan`

// packRelease writes the Python library and the package of the release in $sources to $dir. The package links to
// $binary, which saves many copies. Of the files that deploy/check/release packs, it omits the documentation and the
// comments in starling.yaml.
const packRelease = `mkdir -p "$dir/python"
cp -r "$sources/clients/python/src/starling" "$dir/python"
cp -r "$sources/deploy/packages" "$dir"
install "$binary" "$dir/starling"
cd "$dir"
install -D -m 644 -t package/usr/lib/systemd/system packages/*.service packages/*.timer
install -D -m 644 packages/sysusers.conf package/usr/lib/sysusers.d/starling.conf
install -D -m 644 packages/backup.env package/etc/starling/backup.env
echo 'dir: /var/lib/starling' >package/etc/starling/starling.yaml
install -D packages/postinstall package/var/lib/starling.postinst
mkdir package/usr/bin && ln -s "$dir/starling" package/usr/bin
tar -cf package.tar -C package etc usr var
chmod -R a+rX .`

// site is a network of machines, each with its own namespaces. It has no route out.
type site struct {
	t           *testing.T
	workstation *machine
	machines    map[string]*machine // by address
	numBoots    int
	// s3KeyID is the only access key that the store accepts.
	s3KeyID atomic.Value
}

// withSite runs the body of a top-level test in a child process with its own network, mount and PID namespaces, so
// that no process, mount or file outlives the test. The builds run first, because the child has no network. Each
// returns a variable for the child's environment.
func withSite(t *testing.T, body func(*site), builds ...func(*testing.T) string) {
	if os.Getenv(isolatedEnv) != "" {
		body(newSite(t))
		return
	}
	long.Test(t)
	isolate := []string{"--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"}
	skipUnlessSiteCanRun(t, isolate)
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	// The shell stays, to reap orphans.
	cmd := exec.Command("unshare", append(isolate, "bash", "-c", `"$@" & wait $!`, "init", os.Args[0], "-test.run=^"+t.Name()+"$",
		fmt.Sprint("-test.v=", testing.Verbose()))...)
	cmd.Env = []string{isolatedEnv + "=" + binary, "PATH=/usr/sbin:/usr/bin"}
	for _, build := range builds {
		cmd.Env = append(cmd.Env, build(t))
	}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		t.Error(err)
	}
}

func skipUnlessSiteCanRun(t *testing.T, isolate []string) {
	if os.Getuid() != 0 {
		t.Skip("the machines are namespaces, which need root")
	}
	for _, tool := range []string{"sbin/ip", "bin/sudo", "bin/systemd-sysusers", "bin/curl", "bin/openssl", "lib/python3/dist-packages/boto3"} {
		if _, err := os.Stat("/usr/" + tool); err != nil {
			t.Skipf("%v; install curl and the packages in clients/debian-packages.txt", err)
		}
	}
	const probe = "/usr/sbin/ip link add type veth && mount -t overlay -o lowerdir=/etc:/usr overlay /mnt"
	if out, err := exec.Command("unshare", append(isolate, "sh", "-c", probe)...).CombinedOutput(); err != nil {
		t.Skipf("the machines need namespaces, veth and overlayfs: %v: %s", err, out)
	}
}

func newSite(t *testing.T) *site {
	syscall.Umask(0o022)
	s := &site{t: t, machines: map[string]*machine{}}
	s.runAsHost(prepareSite)
	s.pack(root, os.Getenv(isolatedEnv), siteDir)
	s.startS3()
	s.workstation = s.machine(workstationAddr)
	return s
}

// pack runs packRelease.
func (s *site) pack(sources, binary, dir string) {
	s.runAsHost(fmt.Sprintf("sources=%q binary=%q dir=%q\n%s", sources, binary, dir, packRelease))
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// runAsHost runs a script as root, outside the machines.
func (s *site) runAsHost(script string) {
	s.t.Helper()
	if out, err := exec.Command("bash", "-ec", script).CombinedOutput(); err != nil {
		s.t.Fatalf("%s\n%v: %s", script, err, out)
	}
}

const (
	s3Bucket      = "backups"
	s3Credentials = "[default]\naws_access_key_id = dummy\naws_secret_access_key = dummy\n"
)

// startS3 serves an empty bucket under the names of Amazon S3, with a certificate that the machines trust.
func (s *site) startS3() {
	var names []string
	for _, name := range []string{"s3", "s3.us-east-1", "s3.dualstack.us-east-1"} {
		names = append(names, name+".amazonaws.com", s3Bucket+"."+name+".amazonaws.com")
	}
	public, key, err := ed25519.GenerateKey(nil)
	s.check(err)
	template := &x509.Certificate{DNSNames: names, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	s.check(err)
	s.check(os.WriteFile(siteDir+"/s3.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o644))
	s.check(os.WriteFile(siteDir+"/hosts", []byte(s3Addr+" "+strings.Join(names, " ")+"\n"), 0o644))

	s.s3KeyID.Store("dummy")
	objects := s3mem.New()
	s.check(objects.CreateBucket(s3Bucket))
	s3 := gofakes3.New(objects).Server()
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), fmt.Sprintf("Credential=%s/", s.s3KeyID.Load())) {
			http.Error(w, "<Error><Code>InvalidAccessKeyId</Code></Error>", http.StatusForbidden)
			return
		}
		if strings.HasPrefix(r.Host, s3Bucket+".") {
			r.URL.Path = "/" + s3Bucket + r.URL.Path
		}
		s3.ServeHTTP(w, r)
	})}
	listener, err := tls.Listen("tcp", net.JoinHostPort(s3Addr, "443"),
		&tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}})
	s.check(err)
	go func() { _ = server.Serve(listener) }() // until the process exits
}

// machine is a freshly installed system; see testdata/machine.
type machine struct {
	site *site
	addr string
	init *exec.Cmd
	sshd *http.Server
}

// machine returns the machine with an address, and boots it if it is not running.
func (s *site) machine(addr string) *machine {
	if m := s.machines[addr]; m != nil {
		return m
	}
	m := &machine{site: s, addr: addr, init: exec.Command(siteDir+"/boot", addr)}
	m.init.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS, Unshareflags: syscall.CLONE_NEWNS,
	}
	m.init.Stderr = os.Stderr
	stdout, err := m.init.StdoutPipe()
	s.check(err)
	s.check(m.init.Start())
	if line, err := bufio.NewReader(stdout).ReadString('\n'); line != "booted\n" {
		s.t.Fatalf("%s did not boot: %q, %v", addr, line, err)
	}
	m.startSSH()
	s.machines[addr] = m
	s.t.Cleanup(m.destroy)
	// A successor gets the same MAC address, which the others may have cached.
	s.numBoots++
	s.runAsHost(fmt.Sprintf(`ip link add name port%d up master lan type veth peer name eth0 address 02:00:00:00:00:%02x netns %d
		nsenter --net --target %[3]d ip -batch - <<<$'link set lo up \n link set eth0 up \n address add %s/24 dev eth0'`,
		s.numBoots, net.ParseIP(addr).To4()[3], m.init.Process.Pid, addr))
	return m
}

// startSSH serves the requests of testdata/machine/ssh.
func (m *machine) startSSH() {
	path := siteDir + "/machines/" + m.addr + "/ssh"
	listener, err := net.Listen("unix", path)
	m.site.check(err)
	m.site.check(os.Chmod(path, 0o666))
	m.sshd = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		script, _ := io.ReadAll(r.Body)
		cmd := m.command(r.Context(), "cd\n"+string(script))
		out, _ := cmd.CombinedOutput()
		_, _ = fmt.Fprintf(w, "%d\n%s", cmd.ProcessState.ExitCode(), out)
	})}
	go func() { _ = m.sshd.Serve(listener) }() // until destroy
}

// destroy kills the machine's processes, and erases its disk.
func (m *machine) destroy() {
	if m.site.machines[m.addr] != m {
		return
	}
	if text, err := os.ReadFile(m.path("/var/log/starling.service")); err == nil && m.site.t.Failed() {
		lines := strings.SplitAfter(string(text), "\n")
		m.site.t.Logf("The log of %s ends with:\n%s", m.addr, strings.Join(lines[max(0, len(lines)-25):], ""))
	}
	delete(m.site.machines, m.addr)
	_ = m.sshd.Close()
	_ = m.init.Process.Kill() // it never exits by itself
	_ = m.init.Wait()         // reports the signal
	m.site.check(os.RemoveAll(siteDir + "/machines/" + m.addr))
}

// path returns the path by which the test reaches a file of the machine.
func (m *machine) path(name string) string {
	return fmt.Sprintf("/proc/%d/root%s", m.init.Process.Pid, name)
}

// terminal makes a script start with the variables that the previous one has exported.
const terminal = `cd
[ ! -f /tmp/terminal ] || . /tmp/terminal
trap 'export -p >/tmp/terminal' EXIT
`

// command returns a command that runs a script as the operator.
func (m *machine) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--net", "--mount", "--uts", "--pid", "--target", strconv.Itoa(m.init.Process.Pid),
		"--setuid", "4000", "--setgid", "4000", "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Env = []string{"HOME=/home/op", "PATH=/usr/bin", "PYTHONPATH=" + siteDir + "/python", "AWS_EC2_METADATA_DISABLED=true"}
	cmd.WaitDelay = time.Second
	return cmd
}

// try runs a script as the operator, up to its first failure, and returns its output and exit code.
func (m *machine) try(script string) (output string, exitCode int) {
	t := m.site.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), siteTimeout)
	defer cancel()
	cmd := m.command(ctx, terminal+script)
	start := time.Now()
	out, err := cmd.CombinedOutput()
	t.Logf("%s, %.1f s:\n$ %s\n%s", m.addr, time.Since(start).Seconds(), strings.ReplaceAll(strings.TrimSpace(script), "\n", "\n$ "), out)
	if cmd.ProcessState == nil || ctx.Err() != nil {
		t.Fatalf("the script did not finish: %v", err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// run runs a script that must succeed, and whose output must contain the given texts.
func (m *machine) run(script string, want ...string) string {
	m.site.t.Helper()
	output, exitCode := m.try(script)
	if exitCode != 0 {
		m.site.t.Fatalf("the script failed with the exit code %d", exitCode)
	}
	for _, text := range want {
		if !strings.Contains(output, text) {
			m.site.t.Fatalf("the output lacks %q", text)
		}
	}
	return output
}

// await repeats a script until it succeeds.
func (m *machine) await(script string) {
	m.site.t.Helper()
	m.run("until " + script + "; do sleep 1; done")
}
