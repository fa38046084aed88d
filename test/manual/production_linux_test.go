package manual

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	productionPage  = "docs/operate/production.md"
	recoveryHeading = "Recover from the loss of all nodes"
)

// TestProductionPage follows the numbered steps of the production page, on three machines and a spare, and
// then one task of the section "Later".
func TestProductionPage(t *testing.T) {
	withSite(t, func(s *site) {
		o := newOperator(s)
		o.followSteps()
		o.renewUnderLoad("db1", "db2", "db3")
		o.checkKeys()
		o.checkTimers("db1")
	})
}

// TestProductionEvents takes that cluster through the rest of the page, and through the commands that setup prints.
func TestProductionEvents(t *testing.T) {
	withSite(t, func(s *site) {
		o := newOperator(s)
		o.followSteps()

		t.Log("The spare replaces the machine that has the timers.")
		o.run("starling cluster self-healing on --delay 10s")
		o.node("db1").destroy()
		o.await(`starling cluster history | grep -c 'db4.*automatic\|automatic.*db4' >/dev/null`)
		o.followPrinted(o.run("starling setup shop --finish", "db1 has been removed", "db4 has become a member"), "To update the files")
		o.run("starling setup shop", "cannot form a new one")
		o.followPrinted(o.run(o.laterTask("Add a node")))
		o.followPrinted(o.run(o.laterTask("Add a spare")))
		o.run(". shop/admin/env")
		o.checkHealthy("db2", "db3", "db4", "db5")
		o.checkTimers("db2")

		o.renewUnderLoad("db2", "db3", "db4", "db5")
		o.checkKeys()

		t.Log("All machines are lost, and the workstation keeps only shop/admin and the package.")
		o.run(`cp -r app /tmp/app
			find . -mindepth 1 -maxdepth 2 ! -name shop ! -name admin ! -name '*.deb' -prune -exec rm -r {} +`)
		o.loseAllNodes()
		o.run(o.section(recoveryHeading)[0].code, "scp -rp shop/db1 ", "scp -rp shop/db2 ")
		o.followSection("2.")
		o.restore()
		o.followSection("5.")
		o.checkHealthy("db1", "db2", "db3")
		o.checkTimers("db1")
		o.run(`cp -r /tmp/app .
			curl -sS --fail --cacert app/ca.crt --cert app/app.crt --key app/app.key https://10.0.0.2:7404/v1/buckets/profiles/items/ann`, "Oslo")
		o.run("starling get ann --bucket orders", "Bergen")
	})
}

// TestProductionOptions follows only the printed commands, with zones, encryption and an archive in a directory.
// It then recovers the cluster on other machines.
func TestProductionOptions(t *testing.T) {
	withSite(t, func(s *site) {
		o := newOperator(s)
		o.run("sudo apt install ./*.deb\nsudo install -d -o op /mnt/backup")
		o.followPrinted(o.run("starling setup shop --nodes db1=10.0.0.1@a,db2=10.0.0.2@b,db3=10.0.0.3@c --spares db4=10.0.0.4@a " +
			"--archive /mnt/backup/shop --shared-archive --encrypt"))
		o.run("starling setup shop --finish", "Self-healing stays off", "Zone b needs a spare", "Zone c needs a spare")
		output := o.followPrinted(o.run("starling setup shop --spares db5=10.0.0.5@b,db6=10.0.0.6@c"))
		o.followPrinted(output, "To give an application a user")
		const secret = "a value that no disk may show"
		o.run("starling set ann '" + secret + "'\nstarling drill restore default")
		o.checkHealthy("db1", "db2", "db3")
		o.checkKeys()
		o.checkTimers("db1")
		if _, exitCode := o.node("db1").try("sudo grep -r '" + secret + "' /var/lib/starling /mnt/backup"); exitCode != 1 {
			t.Errorf("grep exited with %d, want no match", exitCode)
		}

		o.loseAllNodes()
		start, _, _ := strings.Cut(o.run("starling setup shop --forget '*' --nodes db7=10.0.0.7,db8=10.0.0.8,db9=10.0.0.9"), "\nThen ")
		o.followPrinted(start)
		o.restore()
		o.run("starling get ann", secret)
		o.checkTimers("db7")
	})
}

func pythonCommand(program string) string { return "python3 - <<'END'\n" + program + "END" }

// operator works at the workstation, and logs in to the machine dbN at the address 10.0.0.N.
type operator struct {
	*machine
	t    *testing.T
	page string
	// targets are the machines to which the last instructions have copied files.
	targets []*machine
}

// newOperator gives the workstation what the page says that the reader needs.
func newOperator(s *site) *operator { return newOperatorOf(s, root, siteDir) }

// newOperatorOf is newOperator for the release with the given sources, which site.pack has written to dir.
func newOperatorOf(s *site, sources, dir string) *operator {
	page, err := os.ReadFile(filepath.Join(sources, productionPage))
	s.check(err)
	o := &operator{machine: s.workstation, t: s.t, page: string(page)}
	o.run(fmt.Sprintf("export PYTHONPATH=%s/python\ncp %[1]s/package.tar %s\nprintf %q >s3.ini", dir, o.packageName(), s3Credentials))
	return o
}

func (o *operator) packageName() string { return o.find("The package `(.*?)`") }

// find returns the first group of a pattern's match on the page.
func (o *operator) find(pattern string) string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(o.page)
	if match == nil {
		o.t.Fatalf("%s has no match for %s", productionPage, pattern)
	}
	return match[1]
}

func (o *operator) laterTask(task string) string { return o.find(`\| ` + task + ".*? \\| `(.*)` \\|") }

func (o *operator) node(name string) *machine {
	return o.site.machine("10.0.0." + strings.TrimPrefix(name, "db"))
}

// step is a block of commands, with the paragraph that introduces it.
type step struct {
	example
	intro string
}

// section returns the steps below the first heading that starts with a text.
func (o *operator) section(heading string) []step {
	return o.steps(o.find(`(?s)\n## ` + regexp.QuoteMeta(heading) + `(.*?)(\n## |$)`))
}

func (o *operator) steps(text string) (steps []step) {
	examples, err := parseExamples(text)
	o.site.check(err)
	for _, e := range examples {
		before := strings.Join(strings.Split(text, "\n")[:e.line-2], "\n")
		paragraphs := strings.Split(strings.TrimSpace(before), "\n\n")
		if e.language == "python" {
			e.code = pythonCommand(e.code)
		}
		steps = append(steps, step{e, paragraphs[len(paragraphs)-1]})
	}
	return steps
}

var (
	onOneMachine = regexp.MustCompile(`^On (db\d) only`)
	printedStep  = regexp.MustCompile(`(?m)^(\S.*:)\n((?:  .*\n)+)`)
	scpTarget    = regexp.MustCompile(`scp .* ([\d.]+):`)
)

// follow runs a step where its introduction says, and returns the last output.
func (o *operator) follow(s step) (output string) {
	o.t.Helper()
	machines := []*machine{o.machine}
	if name := onOneMachine.FindStringSubmatch(s.intro); name != nil {
		machines = []*machine{o.node(name[1])}
	} else if strings.HasPrefix(s.intro, "On each ") {
		machines = o.targets
	}
	for _, m := range machines {
		if output = m.run(s.code); s.output != "" && !matchesOutput(output, s.output) {
			o.t.Fatalf("the page shows a different output:\n%s", s.output)
		}
	}
	return output
}

// followSteps runs the commands of the page's numbered sections.
func (o *operator) followSteps() {
	for _, heading := range regexp.MustCompile(`(?m)^## (\d\.)`).FindAllStringSubmatch(o.page, -1) {
		o.followSection(heading[1])
	}
}

func (o *operator) followSection(heading string) {
	o.targets = []*machine{o.node("db1"), o.node("db2"), o.node("db3"), o.node("db4")}
	for _, s := range o.section(heading) {
		o.follow(s)
	}
}

// followPrinted runs the steps in an output of setup whose sentences contain a text, or all steps. It returns the
// last output.
func (o *operator) followPrinted(printed string, only ...string) (output string) {
	o.t.Helper()
	steps := slices.DeleteFunc(printedStep.FindAllStringSubmatch(printed, -1), func(match []string) bool {
		return len(only) > 0 && !strings.Contains(match[1], only[0])
	})
	if len(steps) == 0 {
		o.t.Fatalf("setup printed no step %q", only)
	}
	for _, match := range steps {
		s := step{example{code: match[2]}, match[1]}
		if copies := scpTarget.FindAllStringSubmatch(s.code, -1); copies != nil {
			o.targets = nil
			for _, target := range copies {
				o.targets = append(o.targets, o.site.machine(target[1]))
			}
		}
		if strings.Contains(s.intro, "install the package") {
			for _, m := range o.targets {
				o.run("scp *.deb " + m.addr + ":")
				m.run("sudo apt install ./*.deb")
			}
		}
		if output = o.follow(s); strings.Contains(s.code, "--forget") {
			output = o.followPrinted(output)
		}
	}
	return output
}

func (o *operator) nodes() (nodes []*machine) {
	for _, m := range o.site.machines {
		if m != o.machine {
			nodes = append(nodes, m)
		}
	}
	return nodes
}

// loseAllNodes also closes the operator's terminal.
func (o *operator) loseAllNodes() {
	for _, m := range o.nodes() {
		m.destroy()
	}
	o.site.check(os.Remove(o.path("/tmp/terminal")))
}

// restore expects --finish to stop with the page's commands for a restore, and runs those.
func (o *operator) restore() {
	commands := o.section(recoveryHeading)[1].code
	output, exitCode := o.try("starling setup shop --finish")
	if exitCode != 7 || !strings.Contains(strings.ReplaceAll(output, "\n  ", "\n"), commands) {
		o.t.Fatalf("--finish exited with %d, want 7 and these commands:\n%s", exitCode, commands)
	}
	o.run(commands)
}

// checkHealthy checks the members, that backups and self-healing are on, and that doctor has no warning.
func (o *operator) checkHealthy(members ...string) {
	o.t.Helper()
	o.run("starling setup shop --finish", "running on "+strings.Join(members, ", ")+".")
	if output := o.run("starling cluster self-healing"); !regexp.MustCompile(`self-healing +on`).MatchString(output) {
		o.t.Error("self-healing is off")
	}
	for line := range strings.Lines(o.run("starling doctor -o raw", "backup")) {
		if !strings.HasPrefix(line, "ok") {
			o.t.Errorf("doctor: %s", line)
		}
	}
}

// checkKeys checks that no node has the key of the CA or of admin, and that only its owner can read a secret.
func (o *operator) checkKeys() {
	var adminKeys [][]byte
	for _, name := range []string{"ca.key", "admin.key"} {
		key, err := os.ReadFile(o.path("/home/op/shop/admin/" + name))
		o.site.check(err)
		adminKeys = append(adminKeys, key)
	}
	for _, m := range o.site.machines {
		numSecrets := 0
		for _, dir := range []string{"/etc/starling", "/home/op", "/var/lib"} {
			o.site.check(filepath.Walk(m.path(dir), func(path string, info fs.FileInfo, err error) error {
				// The node may have deleted a file, and the operator has written s3.ini.
				if err != nil || !info.Mode().IsRegular() || info.Size() > 1<<16 || path == o.path("/home/op/s3.ini") {
					return nil
				}
				text, _ := os.ReadFile(path)
				if m != o.machine && slices.ContainsFunc(adminKeys, func(key []byte) bool { return bytes.Contains(text, key) }) {
					o.t.Errorf("%s: %s has a key of the admin directory", m.addr, path)
				}
				if filepath.Ext(path) == ".key" || secretText.Match(text) {
					if numSecrets++; info.Mode()&0o077 != 0 {
						o.t.Errorf("%s: %s has the mode %v", m.addr, path, info.Mode())
					}
				}
				return nil
			}))
		}
		if numSecrets < 2 {
			o.t.Errorf("%s has %d secrets, want at least its own key and the archive's", m.addr, numSecrets)
		}
	}
}

var secretText = regexp.MustCompile(`PRIVATE KEY|(?i:secret_access_key)`)

// checkTimers checks that only one machine has the timers, and runs their services there.
func (o *operator) checkTimers(name string) {
	o.t.Helper()
	for _, m := range o.nodes() {
		enabled, err := os.ReadFile(m.path("/var/lib/enabled"))
		o.site.check(err)
		for _, timer := range []string{"starling-prune.timer", "starling-verify.timer"} {
			if got := bytes.Contains(enabled, []byte(timer)); got != (m == o.node(name)) {
				o.t.Errorf("%s is enabled on %s: %v; want it only on %s", timer, m.addr, got, name)
			}
		}
	}
	o.node(name).run("sudo systemctl start starling-prune", "Cluster ")
	o.node(name).run("sudo systemctl start starling-verify", "shop")
}

// renewUnderLoad renews the certificates while the user app writes to each node, over a new connection each time.
func (o *operator) renewUnderLoad(names ...string) {
	ca, err := os.ReadFile(o.path("/home/op/app/ca.crt"))
	o.site.check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	app, err := tls.LoadX509KeyPair(o.path("/home/op/app/app.crt"), o.path("/home/op/app/app.key"))
	o.site.check(err)
	c := &http.Client{Timeout: siteTimeout, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{app}},
	}}
	failures := make(chan error, len(names))
	for _, name := range names {
		url := "https://" + o.node(name).addr + ":7404/v1/buckets/profiles/items/" + name
		first, err := put(c, url)
		o.site.check(err)
		go func() { failures <- writeUntilRenewed(c, url, first) }()
	}
	before := o.processIDs()
	o.followTask("Renew the certificates")
	if after := o.processIDs(); !maps.Equal(before, after) {
		o.t.Errorf("the renewal has restarted a node: the processes were %v, and are %v", before, after)
	}
	for range names {
		o.site.check(<-failures)
	}
	o.checkHealthy(names...)
}

// writeUntilRenewed writes until a node has presented another certificate than first for two seconds.
func writeUntilRenewed(c *http.Client, url, first string) error {
	deadline := time.Now().Add(siteTimeout)
	for numRenewed := 0; numRenewed < 10; time.Sleep(200 * time.Millisecond) {
		switch serial, err := put(c, url); {
		case err != nil:
			return err
		case serial != first:
			numRenewed++
		case time.Now().After(deadline):
			return fmt.Errorf("%s still has the former certificate", url)
		}
	}
	return nil
}

// put writes an item, and returns the serial number of the node's certificate.
func put(c *http.Client, url string) (serial string, _ error) {
	request, err := http.NewRequest(http.MethodPut, url, strings.NewReader("x"))
	if err != nil {
		return "", err
	}
	response, err := c.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode >= 300 {
		return "", fmt.Errorf("%s: %s, %v: %s", url, response.Status, err, body)
	}
	return response.TLS.PeerCertificates[0].SerialNumber.String(), nil
}
