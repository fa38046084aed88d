package cli

import (
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func (d setupDir) write(name, content string) {
	d.t.Helper()
	d.must(os.MkdirAll(filepath.Dir(d.path(name)), 0o700))
	d.must(os.WriteFile(d.path(name), []byte(content), 0o600))
}

// setStage changes the stage of the rotations, as --finish or an interruption does.
func (d setupDir) setStage(stage string) {
	d.write("admin/setup.json", regexp.MustCompile(`"stage": "\w+"`).ReplaceAllString(d.files()["admin/setup.json"], `"stage": "`+stage+`"`))
}

func (d setupDir) clone() setupDir {
	other := setupDir{d.t, filepath.Join(d.t.TempDir(), "shop"), d.archive}
	for name, content := range d.files() {
		other.write(name, content)
	}
	return other
}

// wantRepeatable runs a rotation's phase again, both after an interruption and after a complete run.
func (d setupDir) wantRepeatable(flags, phase string) {
	d.t.Helper()
	before := d.files()
	d.setStage("begun")
	for range 2 {
		d.want(0, flags, phase)
		if changed := d.changedSince(before); changed != "" {
			d.t.Fatalf("the repetition of %s changed %s", phase, changed)
		}
	}
}

func TestSetupChangesSettings(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none --set partitions=16")
	d.want(0, "--set log-level=debug --set cache-bytes=1GiB --set api-hosts=a.example,b.example", "sh "+d.path("admin/update.sh"))
	d.want(0, "--set log-level= --spares db4=10.0.0.4")
	for _, name := range []string{"db1", "db4"} {
		if c := d.settings(name); c.LogLevel != 0 || c.CacheBytes != 1<<30 || len(c.APIHosts) != 2 || c.Partitions != 16 {
			t.Errorf("%s has %v, %v, %v and %d partitions", name, c.LogLevel, c.CacheBytes, c.APIHosts, c.Partitions)
		}
	}
	before := d.files()
	for flags, want := range map[string]string{
		"--set log-level":                            "must be KEY=VALUE",
		"--set log-levle=debug":                      "did you mean log-level?",
		"--set log-level=loud":                       "log-level",
		"--set drain-timeout=-1s":                    "drain-timeout",
		"--set log-level=debug --set log-level=warn": "two values",
		"--set name=x":                               "cannot be set",
		"--set archive-key=x":                        "cannot be set",
		"--set data-key=/key":                        "requires --encrypt",
		"--set partitions=32":                        "only to a new cluster",
		"--host db.example:7404":                     "omit the port",
		"--rotate keys":                              "must be data-key, archive-key or ca",
		"--rotate data-key":                          "have no data key",
		"--rotate archive-key":                       "has no archive",
	} {
		d.want(cmdenv.ExitUsage, flags, want)
	}
	if changed := d.changedSince(before); changed != "" {
		t.Errorf("bad input changed %s", changed)
	}

	d.write("db2/starling.yaml", before["db2/starling.yaml"]+"pprof: on\n")
	d.want(cmdenv.ExitFailed, "--set log-level=warn", "are missing from "+d.path("db2/starling.yaml"))
	if _, ok := d.files()["admin/update.sh"]; ok {
		t.Error("a failed run has left the script that installs its files")
	}
}

func TestSetupKeepsAddedNames(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none")
	d.want(0, "--host DB.example.com,10.0.0.100", "update.sh")
	d.want(0, "--renew --spares db4=10.0.0.4")
	for _, name := range []string{"db1", "db4"} {
		d.checkCertificate(name, "db.example.com")
		d.checkCertificate(name, "10.0.0.100")
	}
}

func TestSetupNamesClientCertificates(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none")
	d.want(0, "--renew", "No client certificate was renewed")
	cli{}.mustRun(t, "cert", "client", "billing", "--dir", d.path("admin"), "--out", filepath.Join(t.TempDir(), "billing"))
	d.want(0, "--renew", "were not renewed", " billing   # the present one expires on")
}

func TestSetupRotatesDataKey(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none --encrypt")
	old := d.files()["admin/data.key"]
	d.want(0, "--rotate data-key", "phase 1 of 2", "leaked")
	d.wantRepeatable("--rotate data-key", "phase 1 of 2")
	files := d.files()
	if files["db1/data.key"] == old || files["db1/data.key"] != files["admin/data.key"] || files["db1/data.key.previous"] != old ||
		d.settings("db1").PreviousDataKey != "/etc/starling/data.key.previous" {
		t.Error("db1 does not have the new key, and the old one as its previous key")
	}
	d.setStage("proven")
	d.want(0, "--rotate data-key --spares db4=10.0.0.4", "phase 2 of 2")
	d.wantRepeatable("--rotate data-key", "phase 2 of 2")
	for name, content := range d.files() {
		if content == old || strings.HasSuffix(name, "/data.key") && content != files["admin/data.key"] {
			t.Errorf("%s does not have the new key", name)
		}
	}
}

func TestSetupRotatesArchiveKey(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive $ARCHIVE --shared-archive")
	old := d.files()["admin/archive.key"]
	d.want(cmdenv.ExitUsage, "--rotate archive-key", "needs a new archive")
	const flags = "--rotate archive-key --shared-archive --archive $ARCHIVE"
	d.want(0, flags+"2", "chown -R starling: "+d.archive+"2", d.path("admin/archive-1.key"))
	d.wantRepeatable(flags+"2", "phase 1 of 1")
	d.want(cmdenv.ExitPrecondition, flags, "needs a location that has no archive")
	files := d.files()
	if files["admin/archive-1.key"] != old || files["db1/archive.key"] == old || d.settings("db1").Archive != d.archive+"2" ||
		!strings.Contains(files["admin/setup.json"], `"`+d.archive+`"`) {
		t.Errorf("db1 has the old archive or key, or admin has lost them:\n%s", files["admin/setup.json"])
	}
	for location, key := range map[string]string{d.archive: "admin/archive-1.key", d.archive + "2": "db1/archive.key"} {
		cli{}.mustRun(t, "backup", "init", location, "--key", d.path(key))
	}
}

func TestSetupRotatesCAInPhases(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none --host db.example")
	cli{}.mustRun(t, "cert", "client", "app", "--dir", d.path("admin"), "--out", filepath.Join(t.TempDir(), "app"))
	old := d.files()
	for i, want := range []struct {
		phase                string
		numCAs               int
		hasOldCert, namesApp bool
	}{{"phase 1 of 3", 2, true, false}, {"phase 2 of 3", 2, false, true}, {"phase 3 of 3", 1, false, true}} {
		d.setStage("proven")
		out := d.want(0, "--rotate ca", want.phase)
		d.wantRepeatable("--rotate ca", want.phase)
		files := d.files()
		pair, err := tls.X509KeyPair([]byte(files["db1/certs/node.crt"]), []byte(files["db1/certs/node.key"]))
		d.must(err)
		d.checkCertificate("db1", "db.example")
		hasOldCert := verifyServerCertificate(pair.Leaf, old["admin/ca.crt"], "10.0.0.1") == nil
		if n := strings.Count(files["db1/certs/ca.crt"], "BEGIN"); n != want.numCAs || hasOldCert != want.hasOldCert ||
			strings.Contains(out, " app   #") != want.namesApp {
			t.Errorf("in phase %d, db1 trusts %d CAs, and has the old certificate: %v\n%s", i+1, n, hasOldCert, out)
		}
	}
	for name, content := range d.files() {
		if strings.HasSuffix(name, ".key") && content == old[name] || strings.HasSuffix(name, ".next") {
			t.Errorf("%s has survived the rotation", name)
		}
	}
}

func TestSetupReusesNothingOfForgottenMachine(t *testing.T) {
	for _, runs := range [][]string{{"--forget db4", "--forget db4", "--nodes db4=10.0.0.9"}, {"--forget db4 --nodes db4=10.0.0.9"}} {
		d := newSetupDir(t)
		d.want(0, threeMachines+" --spares db4=10.0.0.4 --archive none")
		old := d.files()
		d.write("db4/starling.yaml", old["db4/starling.yaml"]+"pprof: on\n")
		for _, flags := range runs {
			d.want(0, flags)
		}
		pair, err := tls.LoadX509KeyPair(d.path("db4/certs/node.crt"), d.path("db4/certs/node.key"))
		d.must(err)
		if d.files()["db4/certs/node.key"] == old["db4/certs/node.key"] || pair.Leaf.VerifyHostname("10.0.0.4") == nil || d.settings("db4").Pprof {
			t.Errorf("after %q, db4 has its predecessor's key, address or settings", runs)
		}
		if kept, _ := filepath.Glob(d.path("admin/forgotten-*/db4/starling.yaml")); len(kept) != 1 {
			t.Errorf("after %q, the edited settings are lost", runs)
		}
	}
}

// installTarget is a directory that stands for the machine db1. Its programs only record what the installer asks of them.
// test/manual runs the installer with real nodes.
type installTarget struct{ setupDir }

func newInstallTarget(t *testing.T) installTarget {
	if runtime.GOOS != "linux" {
		t.Skip("the installer is for Linux")
	}
	m := installTarget{setupDir{t: t, root: t.TempDir()}}
	m.write("etc/starling.yaml", "dir: /var/lib/starling\n")
	return m
}

// install runs db1's installer from d, and checks what it did to the service: "enable", "reload", "restart" or "".
// With "", the installer must fail and replace nothing.
func (m installTarget) install(d setupDir, args, wantAction string, texts ...string) {
	m.t.Helper()
	const programs = `id() { echo 0; }; chown() { :; }; sync() { :; }
		systemctl() { if [ $1 = is-active ]; then [ -e "$ROOT/STARLING" ]; else touch "$ROOT/STARLING"; echo "<$1>"; fi; }
		`
	script := strings.NewReplacer("etc=/etc/starling data=/var/lib/starling", `etc=$ROOT/etc data=$ROOT`, "]*$etc/", "]*/etc/starling/").
		Replace(d.files()["db1/install.sh"])
	before := m.files()
	cmd := exec.Command("sh", append([]string{"-c", programs + script, d.path("db1/install.sh")}, strings.Fields(args)...)...)
	cmd.Env = append(os.Environ(), "ROOT="+m.root)
	out, err := cmd.CombinedOutput()
	action := strings.Trim(strings.Join(regexp.MustCompile(`<\w+>`).FindAllString(string(out), -1), ""), "<>")
	if action != wantAction || (err != nil) != (wantAction == "") || err != nil && m.changedSince(before) != "" {
		m.t.Fatalf("the installer did %q (%v) and changed %q, want %q:\n%s", action, err, m.changedSince(before), wantAction, out)
	}
	for _, text := range texts {
		if !strings.Contains(string(out), text) {
			m.t.Fatalf("the installer did not print %q:\n%s", text, out)
		}
	}
}

func (m installTarget) wantFile(name, want string) {
	m.t.Helper()
	if got := m.files()["etc/"+name]; got != want {
		m.t.Fatalf("the machine's %s is\n%s\nwant\n%s", name, got, want)
	}
}

func TestSetupInstallerKeepsEdits(t *testing.T) {
	d, m := newSetupDir(t), newInstallTarget(t)
	d.want(0, threeMachines+" --archive none")
	m.install(d, "", "enable")
	d.want(0, "--renew --nodes db5=10.0.0.5")
	m.install(d, "--restart", "reload")
	m.wantFile("certs/node.crt", d.files()["db1/certs/node.crt"])

	const edit = "pprof: on\n"
	edited := d.files()["db1/starling.yaml"] + edit
	m.write("etc/starling.yaml", edited)
	m.install(d, "--restart", "reload", "kept your edits")
	d.want(0, "--set log-level=debug")
	m.install(d, "--restart", "", "Merge ")
	m.write("etc/starling.yaml", m.files()["etc/starling.yaml.new"]+edit)
	m.install(d, "", "reload", "needs a restart")
	m.install(d, "--restart", "restart")
	m.wantFile("starling.yaml", d.files()["db1/starling.yaml"]+edit)

	m.write("etc/certs/node.crt", "issued by hand")
	m.install(d, "--restart", "", "--host")
	m.write("etc/starling.yaml", `name: "db2"`)
	m.install(d, "--restart", "", "has another node")
}

func TestSetupInstallerRestoresNoRetiredKey(t *testing.T) {
	d, m := newSetupDir(t), newInstallTarget(t)
	d.want(0, threeMachines+" --archive none --encrypt")
	m.install(d, "", "enable")
	oldCopy, missedPhase := d.clone(), installTarget{m.clone()}
	d.want(0, "--rotate data-key")
	m.install(d, "", "reload", "needs a restart")
	m.wantFile("data.key", oldCopy.files()["admin/data.key"])
	m.install(d, "--restart", "restart")
	d.setStage("proven")
	d.want(0, "--rotate data-key")
	m.install(d, "--restart", "restart")
	m.wantFile("data.key", d.files()["admin/data.key"])
	m.wantFile("data.key.previous", "")

	m.install(oldCopy, "--restart", "", "out of date")
	missedPhase.install(d, "--restart", "", "not the key that setup expects")

	// The operator has changed the key by hand.
	m.write("etc/starling.yaml", strings.Replace(m.files()["etc/starling.yaml"], "data.key", "new.key", 1))
	m.must(os.Remove(m.path("etc/data.key")))
	m.install(d, "--restart", "reload")
	m.wantFile("data.key", "")
}

// Release 0.8 wrote the same files, but neither the ledger nor the scripts, and the operator copied them.
func TestSetupInstallerUpdatesFilesOfRelease08(t *testing.T) {
	d, m := newSetupDir(t), newInstallTarget(t)
	d.want(0, threeMachines+" --archive none --encrypt")
	for name, content := range d.files() {
		if name, ok := strings.CutPrefix(name, "db1/"); ok && name != "install.sh" {
			m.write("etc/"+name, content)
		}
	}
	m.write("STARLING", "")
	d.want(0, "--nodes db5=10.0.0.5") // changes db1's seeds here, but not on the machine
	for _, name := range []string{"admin/setup.sums", "admin/update.sh", "db1/install.sh"} {
		d.must(os.Remove(d.path(name)))
	}
	d.want(0, "--renew --rotate data-key")
	m.install(d, "--restart", "restart")
	for _, name := range []string{"starling.yaml", "data.key", "data.key.previous", "certs/node.crt"} {
		m.wantFile(name, d.files()["db1/"+name])
	}
}
