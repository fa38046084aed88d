package cli

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/node/config"
)

const threeMachines = "--nodes db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3"

// setupDir is a directory for starling setup. In its command lines, $ARCHIVE stands for a directory beside it.
type setupDir struct {
	t             *testing.T
	root, archive string
}

func newSetupDir(t *testing.T) setupDir {
	parent := t.TempDir()
	return setupDir{t, filepath.Join(parent, "shop"), filepath.Join(parent, "archive")}
}

func (d setupDir) path(name string) string { return filepath.Join(d.root, name) }

func (d setupDir) run(flags string) runResult {
	d.t.Helper()
	args := []string{"setup", d.root}
	for _, word := range strings.Fields(flags) {
		args = append(args, strings.ReplaceAll(word, "$ARCHIVE", d.archive))
	}
	return cli{}.run(d.t, args...)
}

// want runs the command, and checks its exit code and that it prints each text. It returns all output.
func (d setupDir) want(code int, flags string, texts ...string) string {
	d.t.Helper()
	r := d.run(flags)
	out := r.out + r.stderr
	if r.code != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
		d.t.Fatalf("setup %s: exit %d, want %d and %q:\n%s", flags, r.code, code, texts, out)
	}
	return out
}

func (d setupDir) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// files returns the content of each file by its relative path.
func (d setupDir) files() map[string]string {
	d.t.Helper()
	files := map[string]string{}
	d.must(fs.WalkDir(os.DirFS(d.root), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(d.path(name))
		files[name] = string(content)
		return err
	}))
	return files
}

// changedSince lists the files that differ from an earlier result of files, without the new ones.
func (d setupDir) changedSince(before map[string]string) string {
	now := d.files()
	return strings.Join(slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(name string) bool {
		return now[name] == before[name]
	}), " ")
}

func (d setupDir) settings(machine string) config.Config {
	d.t.Helper()
	c, err := config.Load(nil, nil, d.path(machine+"/starling.yaml"))
	d.must(err)
	return c
}

// checkCertificate checks that a client that trusts admin/ca.crt accepts a machine's certificate for host.
func (d setupDir) checkCertificate(machine, host string) {
	d.t.Helper()
	pair, err := tls.LoadX509KeyPair(d.path(machine+"/certs/node.crt"), d.path(machine+"/certs/node.key"))
	d.must(err)
	d.must(verifyServerCertificate(pair.Leaf, d.files()["admin/ca.crt"], host))
}

func TestSetupWritesEachMachinesFiles(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, "--nodes db1=10.0.0.1@a,010=[FD00::2]@b,null=DB3.example.com@c --spares db4=10.0.0.4@a "+
		"--archive $ARCHIVE --shared-archive --encrypt",
		"'[fd00::2]:starling-setup'", "sudo sh starling-setup/install.sh", "On db1 only", "no spare protects 010, null",
		"--spares NAME=HOST@b", "the data key protects nothing")
	for dir, want := range map[string]string{
		"admin":     "admin.crt admin.key archive.key ca.crt ca.key data.key env setup.json setup.lock setup.sums update.sh",
		"db4":       "archive.conf archive.key backup.env certs data.key install.sh starling.yaml",
		"db4/certs": "ca.crt node.crt node.key",
	} {
		if got := listDir(t, d.path(dir)); got != want {
			t.Errorf("%s has %s, want %s", dir, got, want)
		}
	}
	const join = "[10.0.0.1:7402 [fd00::2]:7402 db3.example.com:7402 10.0.0.4:7402]"
	for machine, want := range map[string]string{
		"010":  "shop 010 b [fd00::2]:7401 [fd00::2]:7404 3 " + join,
		"null": "shop null c db3.example.com:7401 db3.example.com:7404 3 " + join,
		"db4":  "shop db4 a 10.0.0.4:7401 10.0.0.4:7404 0 " + join,
	} {
		c := d.settings(machine)
		got := fmt.Sprintln(c.Cluster, c.Name, c.Zone, c.PeerAddr, c.APIAddr, c.BootstrapExpect, c.Join)
		if got != want+"\n" || c.Archive != d.archive || c.DataKey != "/etc/starling/data.key" {
			t.Errorf("%s has %s, the archive %s and the key %s; want %s", machine, got, c.Archive, c.DataKey, want)
		}
	}
	d.checkCertificate("010", "fd00::2")
	d.checkCertificate("null", "db3.example.com")
	_, err := client.LoadTLS(d.path("admin"))
	d.must(err)
}

func TestSetupRefusesBadInput(t *testing.T) {
	const rest = " --archive none"
	for flags, want := range map[string]string{
		"--nodes a=10.0.0.1,A=10.0.0.2,c=10.0.0.3" + rest:                     "have the same name",
		threeMachines + " --spares d=::ffff:10.0.0.3" + rest:                  "have the same address",
		"--nodes a=10.0.0.1,b=10.0.0.2 --spares c=10.0.0.3" + rest:            "has 2 nodes, but a new cluster needs 3",
		"--nodes a=10.0.0.1@x,b=10.0.0.2@x,c=10.0.0.3" + rest:                 "give a zone to all machines or to none",
		"--nodes a=h1@x,b=h2@x,c=h3@x --spares d=h4@y" + rest:                 "the spare d protects nothing",
		threeMachines + ",d=localhost" + rest:                                 "one has a loopback address",
		threeMachines + ",d=0.0.0.0" + rest:                                   "cannot connect to this address",
		threeMachines + ",d=10.0.0.4:7400" + rest:                             "omit the port",
		threeMachines + ",d=10.0.0.256" + rest:                                "must be an IP address or a DNS name",
		threeMachines + ",10.0.0.4" + rest:                                    "must be NAME=HOST",
		threeMachines + ",Admin=10.0.0.4" + rest:                              "must not be admin",
		threeMachines + ",../d=10.0.0.4" + rest:                               `"../d=10.0.0.4"`,
		threeMachines + ",..=10.0.0.4" + rest:                                 `"..=10.0.0.4"`,
		threeMachines:                                                         "--archive is required",
		threeMachines + " --archive $ARCHIVE":                                 "add --shared-archive",
		threeMachines + " --archive backups --shared-archive":                 "an absolute path",
		threeMachines + " --archive gs://backups":                             "must be s3://",
		threeMachines + " --credentials s3.ini" + rest:                        "require an s3:// location",
		threeMachines + " --archive $ARCHIVE --shared-archive --archive=none": "--archive is repeated",
		threeMachines + " --wait 1s" + rest:                                   "--wait requires --finish",
		"--finish --encrypt":                                                  "cannot be combined with --finish",
		"--finish":                                                            "first run starling setup",
		"--renew":                                                             "the directory of an earlier run",
	} {
		d := newSetupDir(t)
		d.want(cmdenv.ExitUsage, flags, want)
		if left := listDir(t, filepath.Dir(d.root)); left != "" {
			t.Errorf("setup %s left %s behind", flags, left)
		}
	}
}

func TestSetupContinuesAfterUnusableArchive(t *testing.T) {
	d := newSetupDir(t)
	const flags = threeMachines + " --shared-archive --archive $ARCHIVE"
	d.must(os.WriteFile(d.archive, nil, 0o600))
	d.want(cmdenv.ExitFailed, flags, "--archive: ")
	d.must(os.Remove(d.archive))
	// Another cluster's archive has another key.
	otherKey := filepath.Join(t.TempDir(), "key")
	cli{}.mustRun(t, "backup", "init", d.archive, "--key", otherKey)
	d.want(cmdenv.ExitPrecondition, flags, "to use the archive's key, copy it to "+d.path("admin/archive.key"))

	before := d.files()
	d.want(0, flags+"2", "scp -rp "+d.path("db1")+" 10.0.0.1:starling-setup")
	if changed := d.changedSince(before); changed != "" || before["admin/archive.key"] == "" {
		t.Errorf("the third run replaced %q", changed)
	}
}

func TestSetupGivesUpOnSilentArchive(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "dummy")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "dummy")
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	d := newSetupDir(t)
	d.must(err)
	defer func() { _ = silent.Close() }()
	start := time.Now()
	r := d.run(threeMachines + " --timeout 50ms --archive s3://vault/shop?region=us-east-1&endpoint=http://" + silent.Addr().String())
	if took := time.Since(start); r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, "--archive: ") || took >= 30*time.Second {
		t.Errorf("exit %d after %v, which is not less than the default timeout: %s", r.code, took, r.stderr)
	}
}

func TestSetupPassesOnAccessToS3(t *testing.T) {
	endpoint, ca := startS3WithPrivateCA(t)
	d := newSetupDir(t)
	flags := threeMachines + " --archive s3://vault/shop?region=us-east-1&endpoint=" + endpoint + " --archive-ca " + ca
	credentials := filepath.Join(t.TempDir(), "s3.ini")
	writeCredentials := func(id string) {
		d.must(os.WriteFile(credentials, []byte("[default]\naws_access_key_id="+id+"\naws_secret_access_key=dummy\n"), 0o644))
	}
	writeCredentials("wrong")
	d.want(cmdenv.ExitPermission, flags+" --credentials "+credentials, "--archive: ", "access denied")
	writeCredentials("role")
	d.want(0, flags+" --credentials "+credentials)
	c := d.settings("db2")
	info, err := os.Stat(d.path("db2/s3.ini"))
	if err != nil || info.Mode().Perm() != 0o600 || c.ArchiveCredentials != "/etc/starling/s3.ini" || c.ArchiveCA != "/etc/starling/s3-ca.pem" {
		t.Errorf("db2 has the credentials %s (%v, %v) and the CA %s", c.ArchiveCredentials, info, err, c.ArchiveCA)
	}
	writeCredentials("wrong")
	d.want(cmdenv.ExitPermission, "--credentials "+credentials, "access denied")
	d.must(os.WriteFile(credentials, []byte(d.files()["admin/s3.ini"]+"# newer\n"), 0o644))
	d.want(0, "--credentials "+credentials, "update.sh")
	if text := d.files()["db2/s3.ini"]; !strings.Contains(text, "newer") || strings.Contains(text, "wrong") || d.settings("db2").ArchiveCA == "" {
		t.Errorf("db2 has lost its CA, or has the credentials:\n%s", text)
	}

	d.want(0, flags+" --credentials-source container", "update.sh")
	const wantFlags = `ARCHIVE_FLAGS="--credentials-source container --archive-ca /etc/starling/s3-ca.pem"`
	if c, timers := d.settings("db2"), d.files()["db1/backup.env"]; c.ArchiveCredentials != "" ||
		c.ArchiveCredentialsSource != "container" || !strings.Contains(timers, wantFlags) {
		t.Errorf("db2 has the credentials %q from %q, and the timers have:\n%s", c.ArchiveCredentials, c.ArchiveCredentialsSource, timers)
	}
}

// TestSetupContinuesAfterInterruption makes the first run fail at each of its files in turn.
func TestSetupContinuesAfterInterruption(t *testing.T) {
	const flags = threeMachines + " --archive $ARCHIVE --shared-archive --encrypt"
	complete := newSetupDir(t)
	complete.want(0, flags)
	names := slices.Sorted(maps.Keys(complete.files()))
	for _, name := range names {
		if strings.HasPrefix(name, "db1/") || strings.HasPrefix(name, "db3/") {
			continue
		}
		d := newSetupDir(t)
		d.must(os.MkdirAll(d.path(name), 0o700))
		if r := d.run(flags); r.code == 0 {
			t.Fatalf("setup succeeded although %s is a directory", name)
		}
		d.must(os.Remove(d.path(name)))
		before := d.files()
		d.want(0, flags, d.path("db1")+" 10.0.0.1:", "On db1 only")
		if got, changed := slices.Sorted(maps.Keys(d.files())), d.changedSince(before); changed != "" || !slices.Equal(got, names) {
			t.Errorf("after a failure at %s, the second run replaced %q, and left %s", name, changed, got)
		}
		d.checkCertificate("db2", "10.0.0.2")
	}
}

// followsOtherFiles is true for the ledger and the scripts, which change with any other file.
func followsOtherFiles(name string) bool {
	return name == "admin/setup.sums" || filepath.Ext(name) == ".sh"
}

func TestSetupLaterRuns(t *testing.T) {
	d := newSetupDir(t)
	const first = threeMachines + " --archive $ARCHIVE --shared-archive"
	d.want(0, first)
	step := func(flags, wantChanged string, texts ...string) string {
		t.Helper()
		before := d.files()
		maps.DeleteFunc(before, func(name, _ string) bool { return flags != first && followsOtherFiles(name) })
		out := d.want(0, flags, texts...)
		if changed := d.changedSince(before); changed != wantChanged {
			t.Fatalf("setup %s changed %q, want %q", flags, changed, wantChanged)
		}
		return out
	}
	step(first, "")
	d.must(os.WriteFile(d.path("db2/starling.yaml"), []byte(d.files()["db2/starling.yaml"]+"log-level: debug\n"), 0o644))
	if out := step("", ""); strings.Contains(out, "edited") {
		t.Errorf("setup warns of an edit although it has nothing to change:\n%s", out)
	}

	out := step("--nodes db5=10.0.0.5", "admin/env admin/setup.json db1/starling.yaml db3/starling.yaml", "db2/starling.yaml has been edited")
	if c := d.settings("db5"); c.BootstrapExpect != 0 || len(c.Join) != 4 || strings.Count(out, "scp ") != 1 ||
		!strings.Contains(d.files()["db2/starling.yaml.new"], "10.0.0.5") {
		t.Errorf("db5 expects %d nodes and joins %s; setup printed:\n%s", c.BootstrapExpect, c.Join, out)
	}
	step("--renew", "admin/admin.crt db1/certs/node.crt db2/certs/node.crt db3/certs/node.crt db5/certs/node.crt",
		"sh "+d.path("admin/update.sh"))
	d.checkCertificate("db5", "10.0.0.5")

	d.want(cmdenv.ExitUsage, "--nodes db5=10.0.0.6", "add --forget db5")
	d.want(cmdenv.ExitUsage, "--nodes db6=10.0.0.5", "have the same address")
	d.want(cmdenv.ExitUsage, "--forget db7", "there is no such machine")
	for range 2 {
		d.want(0, "--forget db5 --spares db6=10.0.0.5")
	}
	d.want(0, "--forget db6 --spares db6=10.0.0.6")
	d.checkCertificate("db6", "10.0.0.6")

	for _, key := range []string{"admin/ca.key", "admin/archive.key"} {
		d.must(os.Rename(d.path(key), d.path("aside")))
		d.want(cmdenv.ExitFailed, first, key+" is missing")
		d.must(os.Rename(d.path("aside"), d.path(key)))
	}
}

func TestSetupFailsIfEditedSettingsLackEncryption(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none")
	const edit = "log-level: debug\n"
	d.must(os.WriteFile(d.path("db2/starling.yaml"), []byte(d.files()["db2/starling.yaml"]+edit), 0o644))
	for range 2 {
		d.want(cmdenv.ExitFailed, "--encrypt", "are missing from "+d.path("db2/starling.yaml"))
	}
	d.must(os.WriteFile(d.path("db2/starling.yaml"), []byte(d.files()["db2/starling.yaml.new"]+edit), 0o644))
	d.want(0, "--encrypt")
	if d.settings("db1").DataKey == "" || d.settings("db2").DataKey == "" {
		t.Error("a machine has no data key")
	}
}

func TestSetupRebuildsFromAdminDirectory(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive $ARCHIVE --shared-archive --encrypt")
	d.want(cmdenv.ExitUsage, "--encrypt=false", "cannot decrypt")
	d.must(os.Remove(d.path("admin/setup.json")))
	d.want(cmdenv.ExitUsage, threeMachines+" --archive $ARCHIVE --shared-archive", "add --encrypt")
	d.want(0, threeMachines+" --archive $ARCHIVE --shared-archive --encrypt")
	before := d.files()
	moved := setupDir{t, filepath.Join(t.TempDir(), "copy"), d.archive}
	d.must(os.Mkdir(moved.root, 0o700))
	d.must(os.Rename(d.path("admin"), moved.path("admin")))

	moved.want(0, "--forget * --nodes x=10.1.0.1,y=10.1.0.2,z=10.1.0.3,db1=10.1.0.4", "10.1.0.1:starling-setup")
	files, c := moved.files(), moved.settings("x")
	if c.Cluster != "shop" || c.BootstrapExpect != 4 || c.Join[0] != "10.1.0.1:7402" || len(c.Join) != 4 {
		t.Errorf("x is in the cluster %s, expects %d nodes and joins %s", c.Cluster, c.BootstrapExpect, c.Join)
	}
	for _, name := range []string{"archive.key", "data.key", "certs/ca.crt"} {
		if files["x/"+name] != before["db1/"+name] {
			t.Errorf("x has another %s than the former nodes", name)
		}
	}
	// The machines of a new cluster all need their files, even if they have not changed.
	moved.want(0, "--forget * --nodes x=10.1.0.1,y=10.1.0.2,z=10.1.0.9", "10.1.0.1:starling-setup")
	if !strings.Contains(files["admin/env"], moved.path("admin")) {
		t.Errorf("env names the former directory:\n%s", files["admin/env"])
	}
}

func TestSetupRotatesTheCA(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none", "the cluster has no backups")
	next := setupDir{t: t, root: t.TempDir()}
	cli{}.mustRun(t, "cert", "init", "--cluster", "shop", "--dir", next.root)
	oldCA, newCA := d.files()["admin/ca.crt"], next.files()["ca.crt"]
	for i, step := range []struct{ file, content, signer string }{
		{"ca.crt", oldCA + newCA, oldCA}, {"ca.key", next.files()["ca.key"], newCA}, {"ca.crt", newCA, newCA},
	} {
		d.must(os.WriteFile(d.path("admin/"+step.file), []byte(step.content), 0o600))
		d.want(0, "--renew")
		files := d.files()
		pair, err := tls.X509KeyPair([]byte(files["db1/certs/node.crt"]), []byte(files["db1/certs/node.key"]))
		d.must(err)
		if err := verifyServerCertificate(pair.Leaf, step.signer, "10.0.0.1"); err != nil || files["db1/certs/ca.crt"] != files["admin/ca.crt"] {
			t.Errorf("after step %d, db1 has another ca.crt than admin, or its certificate fails with %v", i+1, err)
		}
	}
}

func TestSetupReplacesNoKeyThatWasLostWithThePlan(t *testing.T) {
	const flags = threeMachines + " --archive $ARCHIVE --shared-archive --encrypt"
	d := newSetupDir(t)
	d.want(0, flags)
	before := d.files()
	maps.DeleteFunc(before, func(name, _ string) bool { return followsOtherFiles(name) })
	d.must(os.RemoveAll(d.path("admin")))
	d.want(cmdenv.ExitFailed, flags, "admin/ca.key is missing")
	for _, name := range []string{"admin/ca.crt", "admin/ca.key", "admin/archive.key", "admin/data.key"} {
		if name != "admin/ca.crt" {
			d.want(cmdenv.ExitFailed, flags, name+" is missing", d.path("db1"))
		}
		d.must(os.WriteFile(d.path(name), []byte(before[name]), 0o600))
	}
	d.want(0, flags)
	if changed := d.changedSince(before); changed != "admin/admin.crt admin/admin.key" {
		t.Errorf("setup replaced %q, want only the certificate and key of admin", changed)
	}
}

func TestSetupInstructionsForRunningNodes(t *testing.T) {
	d := newSetupDir(t)
	const first = threeMachines + " --archive $ARCHIVE --shared-archive"
	for range 2 {
		if out := d.want(0, first, "has left starling-setup"); strings.Contains(out, "update.sh") {
			t.Errorf("the first run asks for an update:\n%s", out)
		}
	}
	d.want(0, "--forget db2 --nodes db2=10.0.0.22", "10.0.0.22:starling-setup")
	d.want(0, "--encrypt", "self-healing suspend", "sh "+d.path("admin/update.sh"))
	d.want(0, "--set data-key=/run/key", "finds "+d.path("admin/data.key")+" at /run/key")
	if _, ok := d.files()["db1/data.key"]; ok || d.settings("db1").DataKey != "/run/key" {
		t.Error("db1 still gets the key in its directory")
	}
	d.want(0, "--archive none", "starling backup disable", "On db1 only", "systemctl disable --now starling-prune.timer")
}

func TestSetupReportsExpiredCertificate(t *testing.T) {
	d := newSetupDir(t)
	d.want(0, threeMachines+" --archive none")
	files := d.files()
	ca, err := identity.LoadAuthority([]byte(files["admin/ca.crt"]), []byte(files["admin/ca.key"]))
	d.must(err)
	expired, err := ca.IssueForKey(identity.Name{Cluster: "shop", Kind: identity.Node, Name: "db2"}, []string{"10.0.0.2"},
		[]byte(files["db2/certs/node.key"]), time.Now().Add(-time.Hour), time.Minute)
	d.must(err)
	d.must(os.WriteFile(d.path("db2/certs/node.crt"), expired, 0o644))
	d.want(0, "", "A certificate has expired")
	d.want(0, "--renew", "The first certificate expires on")
	d.checkCertificate("db2", "10.0.0.2")
}

func verifyServerCertificate(cert *x509.Certificate, caPEM, host string) error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(caPEM))
	_, err := cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: host})
	return err
}
