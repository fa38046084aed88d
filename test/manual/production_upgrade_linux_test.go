package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/compat/checklist"
	"github.com/starling-db/starling/test/compat/release"
)

// previousEnv names the directory with the sources of the previous release, and its binary starling.
const previousEnv = "PRODUCTION_TEST_PREVIOUS"

var memberAddrs = []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}

// TestProductionUpgrade builds a cluster as the previous release's production page says, and upgrades it by the
// changelog's checklist while that release's applications run.
func TestProductionUpgrade(t *testing.T) {
	withSite(t, func(s *site) {
		o := newPreviousOperator(s)
		o.followSteps()
		o.run(checklist.CreateBuckets + "\nstarling user grant app read write delete --bucket 'app-*'")
		finish := checklist.Applications{Sources: os.Getenv(previousEnv), Hosts: memberAddrs, CertDir: o.path("/home/op/app")}.Start(t)

		s.check(os.Remove(o.path("/tmp/terminal")))
		o = newOperator(s)
		o.run(o.checklistCommand(1, "admin/env"))
		o.run(o.checklistCommand(1, "doctor"))
		o.run(o.checklistCommand(5, "starling setup shop"))
		o.run(o.checklistCommand(6, "doctor"))
		o.checkVersions()
		o.run(o.checklistCommand(7, "backup verify"))
		finish()

		o.run("starling get ann --bucket orders", "Bergen")
		o.followSection("5.")
		o.checkHealthy("db1", "db2", "db3")
		o.checkKeys()
		o.checkTimers("db1")
	}, buildPrevious)
}

// plaintextSettings are the flags of "Bootstrap a cluster" in the previous release's manual, without certificates. The
// last setting has an old name.
const plaintextSettings = `cluster: shop
name: %s
host: %s
bootstrap-expect: %d
join: 10.0.0.1:7402,10.0.0.2:7402,10.0.0.3:7402
renew: on
`

// TestProductionUpgradeWithoutTLS does the same with a cluster that was configured by hand. On the first machine, the
// operator forgets the new setting, and later goes back to the previous release once.
func TestProductionUpgradeWithoutTLS(t *testing.T) {
	withSite(t, func(s *site) {
		o := newPreviousOperator(s)
		previousPackage := o.packageName()
		o.startWithoutTLS()
		o.run(checklist.CreateBuckets)
		finish := checklist.Applications{Sources: os.Getenv(previousEnv), Hosts: memberAddrs}.Start(t)

		o = newOperator(s)
		o.run(checklist.WithoutTLS(o.checklistCommand(1, "doctor")))
		upgrade := o.checklistCommand(5, "force-confold")
		for _, name := range []string{"db1", "db2", "db3", "db4"} {
			m := o.node(name)
			m.run("sudo sed -i s/^renew:/wipe-and-rejoin:/ /etc/starling/starling.yaml") // step 3
			o.run("scp " + o.packageName() + " " + m.addr + ":")
			commands := strings.ReplaceAll(upgrade, "HOST", m.addr)
			if name == "db1" {
				downgrade := strings.NewReplacer(o.packageName(), previousPackage,
					"echo 'insecure: private' | sudo tee -a", "sudo sed -i /^insecure:/d").Replace(commands)
				m.checkRefusalWithoutSetting(commands)
				m.run(downgrade)
				m.run(commands)
				m.run(downgrade)
			}
			m.run(commands)
		}
		o.run(checklist.WithoutTLS(o.checklistCommand(6, "doctor")))
		o.run("sudo apt install ./" + o.packageName()) // step 8
		o.run(checklist.WithoutTLS("starling doctor"))
		o.checkVersions()
		finish()
	}, buildPrevious)
}

// buildPrevious builds the previous release, and returns the variable previousEnv.
func buildPrevious(t *testing.T) string {
	if _, err := exec.LookPath("/usr/bin/node"); err != nil {
		t.Skipf("%v; install nodejs", err)
	}
	previous, sources := release.All[len(release.All)-1], filepath.Join(t.TempDir(), "previous")
	previous.RequireCommit(t, root)
	if err := checklist.BuildRelease(previous, root, sources, sources+"/starling"); err != nil {
		t.Fatal(err)
	}
	return previousEnv + "=" + sources
}

// newPreviousOperator returns an operator who has the page, the package and the Python library of the previous release.
func newPreviousOperator(s *site) *operator {
	sources, dir := os.Getenv(previousEnv), siteDir+"/previous"
	s.pack(sources, sources+"/starling", dir)
	return newOperatorOf(s, sources, dir)
}

func (o *operator) checklistCommand(step int, marker string) string {
	o.t.Helper()
	return checklist.Command(o.t, root, step, marker)
}

// startWithoutTLS starts three members and a spare, turns on self-healing, and points the CLI at the cluster.
func (o *operator) startWithoutTLS() {
	install := "sudo apt install ./" + o.packageName()
	for name, founders := range map[string]int{"db1": 3, "db2": 3, "db3": 3, "db4": 0} {
		m := o.node(name)
		o.run("scp " + o.packageName() + " " + m.addr + ":")
		m.run(install + "\nsudo tee -a /etc/starling/starling.yaml >/dev/null <<END\n" +
			fmt.Sprintf(plaintextSettings, name, m.addr, founders) + "END\nsudo systemctl enable --now starling")
	}
	o.run(install + "\nexport STARLING_ADDR=10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400")
	for _, addr := range memberAddrs {
		o.run("starling health --http-addr " + addr + ":7403 --settled --wait 5m")
	}
	o.run("starling cluster self-healing on")
}

// checkRefusalWithoutSetting runs only the first of the checklist's commands. The node must then refuse to start, name
// both remedies, and change no file.
func (m *machine) checkRefusalWithoutSetting(commands string) {
	t := m.site.t
	const listFiles = "sudo find /var/lib/starling -type f -exec sha256sum {} + | sort | sha256sum"
	install, _, _ := strings.Cut(commands, "\n")
	m.run(install + "\nsudo systemctl stop starling")
	before := m.run(listFiles)
	if output, _ := m.try("sudo systemctl start starling"); !strings.Contains(output, "exited with code 2") {
		t.Fatal("the node has not refused to start")
	}
	m.run("tail -n 3 /var/log/starling.service", "--certs", "--insecure private")
	if m.run(listFiles) != before {
		t.Error("the node has changed its directory")
	}
}

// checkVersions checks that the three members and the spare run this release.
func (o *operator) checkVersions() {
	o.t.Helper()
	o.run(`starling status -o json | jq -e '[.nodes[].version | startswith("` + node.Version + `")] == [true, true, true, true]'`)
}
