package scaling

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/scaling/sitecount"
	"github.com/starling-db/starling/test/sim/overlay"
)

const (
	thisPackage     = overlay.Module + "/test/scaling"
	instrumentedEnv = "SCALING_TEST_INSTRUMENTED"

	smallCluster = 3
	// lockTolerance allows for the third reply, which may or may not arrive while a request is counted.
	lockTolerance = 8
)

var largeCluster = flag.Int("members", 20, "members of the large cluster; 100 need minutes and several GiB")

// The test builds itself again, with a counter at each lock and in each loop of the client and the server.
func TestRequestCostIgnoresClusterSize(t *testing.T) {
	long.Test(t)
	if os.Getenv(instrumentedEnv) != "" {
		testcluster.Test(t, compareClusters)
		return
	}
	// Without compiler flags of its own, the build finds all dependencies in the cache.
	binary, err := instrument(t).BuildTestsWith(thisPackage, t.TempDir(), "-ldflags=-w")
	if err != nil {
		t.Fatal(err)
	}
	timeout := flag.Lookup("test.timeout").Value.String()
	cmd := exec.CommandContext(t.Context(), binary, "-test.v", "-test.timeout="+timeout, fmt.Sprint("-members=", *largeCluster))
	cmd.Env = append(os.Environ(), instrumentedEnv+"=1", "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}

// addCounters returns a source file with a call of sitecount.Add after each lock and at the start of each loop.
func addCounters(name, text string) (string, error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
	if err != nil {
		return "", err
	}
	calls := map[int]string{} // by offset
	add := func(kind string, at token.Pos) {
		p := positions.Position(at)
		calls[p.Offset] = fmt.Sprintf(`; sitecount.Add("%s at %s:%d");`, kind, name, p.Line)
	}
	for syntax := range ast.Preorder(file) {
		switch n := syntax.(type) {
		case *ast.ForStmt:
			add("loop", n.Body.Lbrace+1)
		case *ast.RangeStmt:
			add("loop", n.Body.Lbrace+1)
		case *ast.ExprStmt:
			if code := text[:positions.Position(n.End()).Offset]; strings.HasSuffix(code, "Lock()") {
				add("lock", n.End())
			}
		}
	}
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(calls))) {
		text = text[:at] + calls[at] + text[at:]
	}
	return text, nil
}

// instrument returns the product's source files with calls of sitecount.Add.
func instrument(t *testing.T) overlay.Files {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	files := overlay.Files{}
	visit := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") ||
			strings.HasPrefix(name, "internal/testcluster") {
			return err
		}
		path := filepath.Join(root, name)
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		edited, err := addCounters(name, string(text))
		if err == nil && edited != string(text) {
			files[path] = edited
			files.Import(path, thisPackage+"/sitecount")
		}
		return err
	}
	for _, dir := range []string{"antientropy", "causal", "client", "coordinator", "hinted", "internal", "node", "ring", "storage"} {
		if err := fs.WalkDir(os.DirFS(root), dir, visit); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func compareClusters(t *testing.T) {
	small, large := requestCosts(t, smallCluster), requestCosts(t, *largeCluster)
	for request, sites := range large {
		few, many := countLocks(small[request]), countLocks(sites)
		t.Logf("%s takes %d locks with %d members and %d with %d", request, few, smallCluster, many, *largeCluster)
		if few == 0 {
			t.Errorf("%s: no locks were counted", request)
		}
		if many > few+lockTolerance {
			t.Errorf("%s takes more locks in the large cluster", request)
		}
		for site, n := range sites {
			// Three nodes have no fallbacks, which double some loops and add others. Timing adds a little.
			if before := small[request][site]; n > 3*before+smallCluster {
				t.Errorf("%s passes the %s %d times, but %d times in the small cluster", request, site, n, before)
			}
		}
	}
}

func countLocks(sites map[string]int) (total int) {
	for site, n := range sites {
		if strings.HasPrefix(site, "lock") {
			total += n
		}
	}
	return total
}

// requestCosts returns how often each kind of request passes each site, on all nodes together.
func requestCosts(t *testing.T, nodes int) map[string]map[string]int {
	var backend atomic.Pointer[node.APIBackend]
	c := testcluster.New(t, testcluster.Options{
		Nodes: nodes, Configure: func(_ int, c *config.Config) { c.Partitions = 256 },
		API: func(b *node.APIBackend) http.Handler {
			backend.Store(b)
			return http.NotFoundHandler()
		},
	})
	ctx, db := t.Context(), c.Client()
	key := client.Key{Partition: []byte("k")}
	costs := map[string]map[string]int{}
	for _, b := range []client.Bucket{
		{Name: "lww", Conflict: client.ConflictLWW}, {Name: "linearizable", Conflict: client.ConflictLinearizable},
	} {
		if _, _, err := db.CreateBucket(ctx, b); err != nil {
			t.Fatal(err)
		}
		costs[b.Name+" put"] = leastCost(t, func() error {
			_, err := db.Put(ctx, b.Name, key, []byte("v"))
			return err
		})
		costs[b.Name+" get"] = leastCost(t, func() error {
			_, err := db.Get(ctx, b.Name, key)
			return err
		})
		costs[b.Name+" query"] = leastCost(t, func() error {
			for _, err := range db.Query(ctx, b.Name, key.Partition, client.Range{}) {
				return err
			}
			return nil
		})
	}
	costs["get and choice of a stream's publisher"] = leastCost(t, func() error {
		backend.Load().IsFirstLiveOwner("linearizable", key.Partition)
		_, err := db.Get(ctx, "linearizable", key)
		return err
	})
	return costs
}

// leastCost returns each site's lowest count in many runs of request, which leaves out background work.
func leastCost(t *testing.T, request func() error) (least map[string]int) {
	const warmUp, runs = 100, 300
	for run := range warmUp + runs {
		counts := sitecount.During(func() {
			if err := request(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		})
		if run == warmUp {
			least = counts
		}
		for site, n := range least {
			least[site] = min(n, counts[site])
		}
	}
	return least
}
