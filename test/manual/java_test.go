//go:build unix

package manual

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestJava runs the manual's commands for Java.
func TestJava(t *testing.T) {
	long.Test(t)
	t.Parallel()
	j := startJavaExample(t)
	j.runRounds("on a healthy cluster", 10)
	checkJavaRounds(t, j.rounds())
}

// TestJavaBesideFrozenNode freezes a node, which later resumes with the requests that are left in its sockets.
func TestJavaBesideFrozenNode(t *testing.T) {
	long.Test(t)
	j := startJavaExample(t)
	j.runRounds("on a healthy cluster", 10)
	j.cluster.Suspend(0) // the first address, which gRPC's default policy would use for all calls
	j.runRounds("beside a frozen node", 100)
	j.cluster.Resume(0)
	j.runRounds("after the node resumes", 50)
	checkJavaRounds(t, j.rounds())
}

// javaExample is the running example, which sets and reads an item in each round.
type javaExample struct {
	cluster *proctest.Cluster
	shell   *shell
}

func startJavaExample(t *testing.T) javaExample {
	requireDebianPackages(t, "examples/java/debian-packages.txt")
	blocks := slices.DeleteFunc(readExamples(t, "docs/develop/other-languages.md"), func(e example) bool {
		return !strings.Contains(e.code, "java")
	})
	if len(blocks) != 2 {
		t.Fatalf("the page has %d examples for Java, want one that builds and one that runs", len(blocks))
	}
	checkout, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	c, hostsFile, port := startNamedCluster(t, "db.example")
	// Without the optimizing JIT compiler, javac needs less CPU time.
	s := startShell(t, "checkout="+checkout, "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -Djdk.net.hosts.file="+hostsFile)
	mustRun(t, s, `ln -s "$checkout/proto" "$checkout/examples" .`)
	if output, err := s.run(t, blocks[0]); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	s.send(strings.Replace(blocks[1].code, ":7400", ":"+port, 1))
	return javaExample{c, s}
}

func (j javaExample) rounds() [][]string {
	return javaRound.FindAllStringSubmatch(j.shell.process.ReadLog(), -1)
}

func (j javaExample) runRounds(when string, n int) {
	want := len(j.rounds()) + n
	j.cluster.Within(exampleTimeout, "the example continues "+when, func() bool { return len(j.rounds()) >= want }, j.shell.process.ReadLog)
}

// javaRound captures the value that a round has set and the values that it has read, or its value and error.
var javaRound = regexp.MustCompile(`(?m)^(?:set (\w+), read \[(.*)\]|failed at (\w+): (.*))\n`)

// checkJavaRounds requires each read to return the latest value. Only a write that failed can add a sibling.
func checkJavaRounds(t *testing.T, rounds [][]string) {
	const maxFailures = 3
	failed := map[string]string{}
	for _, round := range rounds {
		if round[3] != "" {
			failed[round[3]] = round[4]
			continue
		}
		read := slices.DeleteFunc(strings.Split(round[2], ", "), func(value string) bool { return failed[value] != "" })
		if !slices.Equal(read, []string{round[1]}) {
			t.Errorf("wrong result: %s", round[0])
		}
	}
	if len(failed) > maxFailures {
		t.Errorf("%d rounds failed, want at most %d: %v", len(failed), maxFailures, failed)
	}
	t.Logf("%d of %d rounds failed: %v", len(failed), len(rounds), failed)
}

// startNamedCluster starts three nodes that serve clients on the same port of different loopback addresses.
// It returns a hosts file that gives the name all these addresses.
func startNamedCluster(t *testing.T, name string) (c *proctest.Cluster, hostsFile, port string) {
	var hosts string
	c, _ = proctest.StartWithAPI(t, proctest.Options{Nodes: 3}, func(i int, n *proctest.Node) {
		if i == 0 {
			_, port, _ = net.SplitHostPort(n.Client) // spawn has built the address
		}
		ip := fmt.Sprintf("127.0.0.%d", i+1)
		n.Client = net.JoinHostPort(ip, port)
		n.Args[slices.Index(n.Args, "--client-addr")+1] = n.Client
		hosts += ip + " " + name + "\n"
	})
	c.WaitReady()
	hostsFile = filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hostsFile, []byte(hosts), 0o600); err != nil {
		t.Fatal(err)
	}
	return c, hostsFile, port
}

// requireDebianPackages skips the test unless all packages in a list are installed.
func requireDebianPackages(t *testing.T, list string) {
	text, err := os.ReadFile(filepath.Join(root, list))
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(text)) {
		status, _ := exec.Command("dpkg-query", "-W", "-f", "${db:Status-Status}", name).Output() // empty after an error
		if string(status) != "installed" {
			t.Skipf("Debian's %s is not installed; %s lists the packages", name, list)
		}
	}
}
