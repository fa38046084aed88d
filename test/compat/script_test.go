//go:build unix

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// scriptPhase is one phase of a script: setup prepares the cluster, and the command lines then run
// in order with -o json. $NAME expands to the field NAME of the most recent output that had such a
// field, or to a variable set by script.execute.
type scriptPhase struct {
	name         string
	setup        func(*scriptCluster)
	commandLines []string
}

// script is a sequence of commands that runs on a cluster of its own.
type script struct {
	// name is also the base name of the script's golden file in each release's testdata.
	name     string
	releases []release.Release
	nodes    int
	// needsArchive configures the nodes with a backup archive.
	needsArchive bool
	phases       []scriptPhase
}

var scripts = []script{
	{name: "output", releases: release.All, nodes: 3, phases: clusterPhases},
	{name: "services", releases: release.All[1:], nodes: 1, needsArchive: true, phases: servicePhases},
	{name: "datatypes", releases: release.All[1:], nodes: 1, phases: dataTypePhases},
	{name: "transactions", releases: release.All[1:], nodes: 1, phases: transactionPhases},
	{name: "indexes", releases: release.All[1:], nodes: 1, phases: indexPhases},
	{name: "ranges", releases: release.All[3:], nodes: 1, phases: rangePhases},
	{name: "quotas", releases: release.All[4:], nodes: 1, phases: quotaPhases},
	{name: "history", releases: release.All[5:], nodes: 1, needsArchive: true, phases: historyPhases},
	{name: "strict", releases: release.All[6:], nodes: 1, phases: strictPhases},
}

// strictPhases runs the flags that the seventh release added.
var strictPhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"bucket create stock --strict",
		"set apple red -b stock --sloppy --explain",
		"bucket create prices --conflict linear",
		"set apple 3 -b prices",
		"get apple -b prices --max-staleness 5s --written-at quorum --explain",
		"bucket show stock",
		"export stock",
		"bucket alter stock --sloppy",
		"cluster self-healing on --disks ephemeral",
		"cluster self-healing",
	}},
}

// historyPhases runs the commands and flags that the sixth release added.
var historyPhases = []scriptPhase{
	{"one node with an archive", func(*scriptCluster) {}, []string{
		"backup enable",
		"bucket create stock",
		"set apple red -b stock",
		"bucket create prices --conflict linear",
		"set apple 3 -b prices",
		"get apple -b prices --max-staleness 5s --explain",
		"bucket limit st* --max-bytes 1MiB --total-bytes 2MiB",
		"bucket limit",
		"bucket show stock",
		"cluster self-healing expendable stock",
		"cluster self-healing protect stock",
	}},
	{"an archived write", (*scriptCluster).awaitArchivedWrites, []string{
		"history apple -b stock --to $ARCHIVED",
		"get apple -b stock --at $ARCHIVED",
		"export stock --at $ARCHIVED --archive $ARCHIVE --key $KEY",
	}},
}

// quotaPhases runs the commands and flags that the fifth release added.
var quotaPhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"bucket create reports --max-bytes 1MiB",
		"bucket alter reports --max-bytes 2MiB",
		"set march total -b reports",
		"bucket show reports",
		"top",
		"cluster self-healing on --delay 1h --max-per-day 2",
		"cluster self-healing suspend 4h",
		"cluster self-healing",
		"cluster self-healing resume",
		"cluster self-healing off",
	}},
}

var transactionPhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"bucket create accounts --conflict linear", "txn write testdata/deposit.json --token t",
		"txn get testdata/accounts.json", "txn status t", "txn status unused",
	}},
}

// rangePhases runs the commands and flags that the fourth release added.
var rangePhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"bucket defaults -n 1 -r one",
		"bucket defaults",
		"bucket create posts",
		"index create posts by-tag /tags/*",
		`set ann {"tags":["go"]} --sort 1 -b posts`,
		"bucket show posts",
		"query posts ann --keys-only",
		"query posts ann --count",
		"delete ann --prefix 1 -b posts",
		"element add team ann",
		"element count team",
	}},
}

var indexPhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		`set fig {"size":1}`,
		"index create default by-size /size:number",
		"index create default by-size /name",
		"index list default",
		"query default --index by-size 1",
		"index drop default by-size",
		"query default --index by-size 1",
	}},
}

// dataTypePhases runs the commands for counters, sets and maps, which the third release added.
var dataTypePhases = []scriptPhase{
	{"one node", func(*scriptCluster) {}, []string{
		"counter add visits 3",
		"counter subtract visits 1",
		"counter get visits",
		"element add team ann",
		"element has team ann",
		"element list team",
		"element remove team ann",
		"map set user name Ann",
		"map get user",
		"map remove user name",
		"debug conflicts",
	}},
}

// servicePhases runs the commands that the second release added.
var servicePhases = []scriptPhase{
	{"one node with an archive", func(*scriptCluster) {}, []string{
		"backup enable",
		"bucket create stock --conflict linear --rpo 1h --rto 1h",
		"set apple red -b stock --if-absent",
		"set apple green -b stock --if-absent",
		"get apple -b stock",
		"number add pears 3 -b stock",
		"number subtract pears 1 -b stock",
		"number subtract pears 5 -b stock --if-at-least 5",
		"export stock",
		"lease acquire nightly --ttl 10m",
		"lease renew nightly --token $token",
		"lease show nightly",
		"lease show",
		"set apple brown -b stock --fence $token",
		"lease release nightly --token $token",
		"doctor",
		"debug slow",
		"user list",
		"cert init --dir $DIR/certs --cluster shop",
		"cert client app --dir $DIR/certs --out $DIR/app",
		"cert node n4 --dir $DIR/certs --out $DIR/n4",
		"cert show $DIR/certs",
	}},
	{"a full backup", (*scriptCluster).awaitFullBackup, []string{
		"restore stock --at latest --to copy",
		"drill restore stock",
		"drill list",
		"backup status",
		"backup verify $ARCHIVE --key $KEY",
		"backup keep $ARCHIVE --key $KEY",
		"backup prune $ARCHIVE --key $KEY",
		"backup init $DIR/other --key $DIR/other.key",
		"backup disable",
	}},
}

// clusterPhases runs every command of the first release that prints JSON.
var clusterPhases = []scriptPhase{
	{"three nodes", func(*scriptCluster) {}, []string{
		"version",
		"health --http-addr $HTTP",
		"bucket create carts -n 3 --ttl 24h",
		"bucket create last -n 2 -w one --conflict lww --durability memory",
		"bucket alter carts -r two",
		"bucket list",
		"put apple red",
		"put apple green",
		"get apple",
		"get apple --explain",
		"put apple brown --context $context --explain",
		"put pear yellow --sort 1 --ttl 24h -b carts",
		"put pear green --sort 2 -b carts",
		"get pear --sort 1 -b carts",
		"get nothing",
		"get apple -b nowhere",
		"query carts pear",
		"query carts pear --reverse --limit 1",
		"scan carts",
		"export carts",
		"import fruit $ITEMS --partition-key name --sort-key size",
		"delete pear --sort 2 -b carts",
		"ring apple",
		"hints",
		"repair carts",
		"repair --detach",
		"task wait $id",
		"task show $id",
		"task list",
		"task cancel $id",
		"task show n1:nothing",
		"verify",
		"bench --workload a --items 50 --value-bytes 16 --warmup 100ms --duration 1s --clients 2",
		"bucket drop last",
	}},
	{"another node, which joins", (*scriptCluster).addNode, []string{
		"cluster join n4",
		"cluster plan",
		"cluster unstage n4",
		"cluster weight n1 2",
		"cluster zone n1 rack2",
		"cluster unstage",
		"cluster replace n1 n4",
		"cluster unstage",
		"cluster remove n1 --force",
		"cluster unstage",
		"cluster leave n1",
		"cluster unstage",
		"cluster partitions 32",
		"cluster unstage",
		"cluster replicas carts 2",
		"cluster unstage",
		"cluster abort",
		"cluster skip n1",
		"cluster join n4",
		"cluster apply",
		"cluster status",
		"cluster history",
	}},
	{"four nodes that know each other", (*scriptCluster).awaitAntiEntropyPeers, []string{
		"status",
		"status --partitions",
	}},
	{"two dead nodes of four", (*scriptCluster).killTwoNodes, []string{
		"import fruit $ITEMS --partition-key name --sort-key size",
		"put fig blue -b carts -w all --strict",
		"hints",
		"cluster recover --unsafe n1 n2",
	}},
}

// commandsWithoutJSON lists the commands that print no JSON or, like set, share another command's output format.
var commandsWithoutJSON = []string{
	"completion bash", "completion fish", "completion powershell", "completion zsh", "dev", "man", "server", "set", "tour",
	"kubernetes controller", "kubernetes prepare", "kubernetes provision",
}

// exemptCommands lists the commands whose output no script compares.
var exemptCommands = []string{
	"backup list", "backup now", "cluster evacuate", "undo", "data-key", "setup",
	"backup copy", "cert token", "cluster rotate-keys", "cluster scale", "debug bundle", "doctor node",
	"drill failover", "lease run", "login", "logout", "touch", "user grant", "user key", "user password",
	"user quota", "user revoke", "user revoke-token", "user token", "watch",
	"erase", "patch", // no release to compare with has these
}

// scriptCluster is the cluster on which a script runs.
type scriptCluster struct {
	*proctest.Cluster
	t         *testing.T
	binary    string
	extraNode *proctest.Node    // the fourth node
	vars      map[string]string // values of the $NAME variables
}

func (s *scriptCluster) addNode() {
	s.extraNode = s.NewExtraNode("n4", "--bootstrap-expect", "0")
	if err := s.extraNode.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.awaitOnSurvivors("n4 is known", func(n *proctest.Node) bool {
		return slices.Contains(strings.Fields(runCommand(s.t, s.binary, n.Client, "status", "--local", "-o", "raw").stdout),
			s.extraNode.Name)
	})
}

func (s *scriptCluster) killTwoNodes() {
	s.Kill9(2)
	s.extraNode.Kill()
	s.awaitOnSurvivors("two nodes are dead", func(n *proctest.Node) bool {
		m, err := probe.Metrics(s.t.Context(), n)
		return err == nil && m[`starling_peers{state="dead"}`] == 2
	})
}

// awaitAntiEntropyPeers waits until the nodes have chosen their anti-entropy peers, because that
// adds fields to the output of status.
func (s *scriptCluster) awaitAntiEntropyPeers() {
	s.awaitOnSurvivors("status reports anti-entropy timings", func(n *proctest.Node) bool {
		return strings.Contains(runCommand(s.t, s.binary, n.Client, "status", "-o", "json").stdout, `"exchange_ms"`)
	})
}

// awaitFullBackup waits until all buckets can be restored. Only the default bucket needs a full
// backup for that, because it existed before backups were enabled.
func (s *scriptCluster) awaitFullBackup() {
	s.Within(proctest.WaitTimeout, "a full backup exists", func() bool {
		// Keep writing, because an idle node advances the archive's restorable time only once a
		// minute.
		return s.succeeds("set tick tock") && s.succeeds("restore stock --at latest --to copy") &&
			s.succeeds("restore default --at latest --to copy")
	})
}

// awaitArchivedWrites sets $ARCHIVED to a time after all writes so far, and waits until the archive reaches it.
func (s *scriptCluster) awaitArchivedWrites() {
	// The first log segment can span two seconds, and an export refuses a time inside it.
	s.Within(proctest.WaitTimeout, "the first log segment is archived", func() bool {
		return s.succeeds("set tick tock") && s.succeeds("restore stock --at latest --to copy")
	})
	at := time.Now().Add(time.Second).UTC().Format(time.RFC3339)
	s.vars["ARCHIVED"] = at
	s.Within(proctest.WaitTimeout, "the archive reaches "+at, func() bool {
		return s.succeeds("set tick tock") && s.succeeds("restore stock --to copy --at "+at)
	})
}

func (s *scriptCluster) succeeds(line string) bool {
	return runCommand(s.t, s.binary, s.Node(0).Client, strings.Fields(line)...).code == 0
}

// awaitOnSurvivors waits until a condition holds on the first two nodes, which are never killed.
func (s *scriptCluster) awaitOnSurvivors(what string, holds func(*proctest.Node) bool) {
	s.t.Helper()
	for i := range 2 {
		s.Within(proctest.WaitTimeout, what, func() bool { return holds(s.Node(i)) })
	}
}

// lineResult is the result of one command of a script.
type lineResult struct {
	line string
	code int
	// stdout and stderr are the shapes of the output. Only the JSON lines of stderr are included,
	// because it also carries progress messages.
	stdout, stderr jsonShape
}

// execute runs the script on a new cluster, using binary as both the server and the CLI.
func (sc script) execute(t *testing.T, binary string) (all []lineResult) {
	t.Helper()
	items := filepath.Join(t.TempDir(), "items")
	var rows strings.Builder
	for i := range 20 {
		fmt.Fprintf(&rows, "{\"name\": \"fig%d\", \"size\": 1}\n", i)
	}
	if err := os.WriteFile(items, []byte(rows.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	words := map[string]string{"ITEMS": items, "DIR": t.TempDir()}
	args := []string{"--partitions", "16"}
	if sc.needsArchive {
		settings := newArchive(t, binary)
		args, words["ARCHIVE"], words["KEY"] = append(args, settings...), settings[1], settings[3]
	}
	c := proctest.New(t, proctest.Options{Nodes: sc.nodes, Name: "script", Binary: binary, Args: args})
	words["HTTP"] = c.Node(0).HTTP
	s := &scriptCluster{Cluster: c, t: t, binary: binary, vars: words}
	for _, phase := range sc.phases {
		t.Logf("on %s", phase.name)
		phase.setup(s)
		for _, line := range phase.commandLines {
			all = append(all, s.run(line))
		}
	}
	return all
}

func (s *scriptCluster) run(line string) lineResult {
	s.t.Helper()
	words := strings.Fields(os.Expand(line, func(name string) string { return s.vars[name] }))
	got := runCommand(s.t, s.binary, s.Node(0).Client, append(words, "-o", "json")...)
	var errs strings.Builder
	for l := range strings.Lines(got.stderr) {
		if strings.HasPrefix(l, "{") {
			errs.WriteString(l)
		}
	}
	p := lineResult{line: line, code: got.code}
	var err error
	if p.stdout, err = shapeOf(got.stdout); err != nil {
		s.t.Errorf("starling %s: %v", line, err)
	}
	if p.stderr, err = shapeOf(errs.String()); err != nil {
		s.t.Errorf("starling %s: %v", line, err)
	}
	var fields map[string]any
	if json.Unmarshal([]byte(got.stdout), &fields) == nil { // only a single JSON object sets variables
		for name, value := range fields {
			if text, ok := value.(string); ok {
				s.vars[name] = text
			}
		}
	}
	return p
}
