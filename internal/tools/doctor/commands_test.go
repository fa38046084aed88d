package doctor

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// markCommands puts brackets around the commands in advice.
func markCommands(advice string) string {
	var out strings.Builder
	for _, p := range SplitCommands(advice) {
		if p.IsCommand {
			p.Text = "[" + p.Text + "]"
		}
		out.WriteString(p.Text)
	}
	return out.String()
}

func TestSplitCommands(t *testing.T) {
	for _, want := range []string{
		"", "restart the node", "the starling to restart",
		"restart the node (if it fails, run [starling doctor node] on its machine); run [starling cluster replace n5]",
		"run [starling cluster join NAME]; if it lost its data, run [starling cluster replace NAME] instead",
		"run [starling health --http-addr HOST:7403] for each node",
		"run [starling cluster replicas 'on' 3], then run [starling cluster plan].",
		`run [starling cluster replicas 'a, b; to it'\''s' 3] again`,
		"see [starling status --addr db1.example:7400,db2:7400]. It lists nodes.",
		"([starling cluster replace n1])", "[starling backup --help]",
	} {
		if got := markCommands(strings.NewReplacer("[", "", "]", "").Replace(want)); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// concatenatedText returns the text of a string concatenation, with X in place of each variable
// part.
func concatenatedText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return concatenatedText(e.X) + concatenatedText(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	}
	return "X"
}

// TestCommandsInAllAdvice checks the commands that SplitCommands finds in the doctor's advice. It
// parses the package's source, so that it covers new advice too.
func TestCommandsInAllAdvice(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") || name == "commands.go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			e, ok := n.(ast.Expr)
			if !ok || !strings.Contains(concatenatedText(e), "starling ") {
				return true
			}
			for _, p := range SplitCommands(concatenatedText(e)) {
				if p.IsCommand {
					found[strings.TrimPrefix(p.Text, "starling ")] = true
				}
			}
			return false
		})
	}
	want := []string{
		"backup --help", "backup now", "backup status", "backup verify", "bucket alter --help", "bucket alter --max-bytes SIZE X",
		"bucket alter -r quorum -w quorum X", "bucket limit --max-bytes SIZE X", "bucket limit --total-bytes SIZE X",
		"bucket list", "cert client --out NEW_DIR", "cert client --out NEW_DIR admin",
		"cert init", "cert node X", "cert show", "cluster --help",
		"cluster abort", "cluster apply", "cluster evacuate DC", "cluster history",
		"cluster join NAME", "cluster join X", "cluster plan",
		"cluster replace NAME", "cluster replace X", "cluster replicas --help", "cluster replicas X",
		"cluster self-healing --help", "cluster self-healing expendable X",
		"cluster self-healing on --disks ephemeral", "cluster self-healing on --disks persistent", "cluster self-healing on --help",
		"cluster self-healing suspend DURATION", "cluster skip X", "cluster status", "cluster unstage", "cluster zone X",
		"debug conflicts --bucket BUCKET",
		"doctor", "doctor node", "drill list", "drill restore", "health", "health --http-addr HOST:7403", "hints",
		"index drop X", "index list BUCKET", "ring KEY",
		"setup DIR --renew", "status --partitions", "status --partitions --addr X", "status -o json", "task list",
		"user key", "user quota X", "user token", "verify",
	}
	if got := slices.Sorted(maps.Keys(found)); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestAdviceKeepsNamesWhole(t *testing.T) {
	for name, arg := range map[string]string{"n1": "n1", "n1.": "'n1.'", "first": "'first'", "-n": "-- -n"} {
		s := healthyState()
		s.status.Nodes[0].Name, s.status.Nodes[0].Liveness = name, client.Dead
		s.status.Nodes[2].Name, s.status.Nodes[2].Security = name, &client.NodeSecurity{
			CertificateExpires: s.status.Time.Add(time.Hour), CAExpires: s.status.Time.Add(100 * day),
		}
		s.buckets = []client.Bucket{{Name: name, N: 1}}
		s.ring.Members = []client.RingMember{{Name: name, Departing: true}}
		s.place()
		var all string
		joining := healthyState()
		joining.status.Nodes[1].Name, joining.status.Nodes[1].Member = name, false
		for _, f := range append(diagnose(s), diagnose(joining)...) {
			all += markCommands(f.Help) + "\n"
		}
		for _, want := range []string{
			"cluster replace X]", "cluster join X]", "cluster skip X]", "cert node X]", "cluster replicas X 3]",
		} {
			if want = "[starling " + strings.Replace(want, "X", arg, 1); !strings.Contains(all, want) {
				t.Errorf("%s is missing from:\n%s", want, all)
			}
		}
	}
}
