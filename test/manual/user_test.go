//go:build unix

package manual

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// secureCluster is a cluster with TLS, and the terminals of its administrator and of the user app.
type secureCluster struct {
	admin, app *shell
	appEnv     []string // the variables of app's terminal
	nodes      *proctest.Cluster
	client     *client.Client // of admin; it is cheaper than a command
	dir        string         // holds the certificate directories certs and app
	clientAddr string
	apis       []string
}

func startSecureCluster(t *testing.T) *secureCluster {
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	checkout, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	c := &secureCluster{dir: t.TempDir()}
	env := []string{"PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH"), "dir=" + c.dir, "checkout=" + checkout, "TZ=UTC"}
	c.admin = startShell(t, env...)
	mustRun(t, c.admin, `cd "$dir"
starling cert init --cluster shop && starling cert client app
starling backup init archive --key archive.key`)
	nodes, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: 3, Name: "shop", Args: []string{
		"--certs", c.dir + "/certs", "--partitions", "16", "--archive", c.dir + "/archive", "--archive-key", c.dir + "/archive.key",
	}})
	c.nodes, c.clientAddr, c.apis = nodes, nodes.Node(0).Client, apis
	mustRun(t, c.admin, "export STARLING_CERT_DIR=certs STARLING_ADDR="+c.clientAddr)
	for _, n := range nodes.Servers {
		mustRun(t, c.admin, healthCommand(n))
	}
	security, err := client.LoadTLS(c.dir + "/certs")
	if err != nil {
		t.Fatal(err)
	}
	c.client, err = client.Open(t.Context(), []string{c.clientAddr}, client.WithTLS(security))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.client.Close() })
	c.appEnv = append(env, "STARLING_ADDR="+c.clientAddr, "STARLING_CERT_DIR="+c.dir+"/app", "PYTHONPATH="+checkout+"/clients/python/src")
	c.app = startShell(t, c.appEnv...)
	return c
}

// healthCommand returns a command that waits until a node is ready.
func healthCommand(n *proctest.Node) string {
	return fmt.Sprintf("starling health --addr %s --wait %v", n.Client, proctest.WaitTimeout)
}

// withCredentials returns an example's code with a node's address and the certificate of app.
func (c *secureCluster) withCredentials(code string, node int) string {
	files := []any{c.apis[node], c.dir + "/app/ca.crt", c.dir + "/app/app.crt", c.dir + "/app/app.key"}
	return strings.NewReplacer(
		`[]string{"127.0.0.1:7400"}`, fmt.Sprintf("[]string{%q}, credentials(%q)", c.clientAddr, c.dir+"/app"),
		`"http://127.0.0.1:7404"`, fmt.Sprintf(`"https://%s", ca_file=%q, cert_file=%q, key_file=%q`, files...),
		`'http://127.0.0.1:7404'`, fmt.Sprintf(`'https://%s', { tls: { caFile: %q, certFile: %q, keyFile: %q } }`, files...),
	).Replace(code)
}

// testAsUser runs the manual's programs as an ordinary user. They share one cluster and one Go binary.
func testAsUser(t *testing.T) {
	c := startSecureCluster(t)
	p := &programs{cluster: c, dir: t.TempDir()}
	firsts, leases, recipes := firstExamples(t, p), leaseExamples(t, p), readRecipes(t, p)
	testTrials := prepareTrials(t, p, "go", "python")
	p.build(t)
	t.Run("first", func(t *testing.T) { testFirstExamples(t, c, firsts) })
	t.Run("lease", func(t *testing.T) { testFirstLease(t, c, leases) })
	t.Run("recipes", func(t *testing.T) { testRecipes(t, c, recipes) })
	t.Run("trials", testTrials)
}

// administer runs the administrator's commands, and waits until all nodes know the grants.
func (c *secureCluster) administer(t *testing.T, commands string) {
	t.Helper()
	mustRun(t, c.admin, strings.TrimSpace(commands))
	c.grant(t)
}

// grant gives app the permissions that the manual recommends for buckets, and waits until all nodes know them.
func (c *secureCluster) grant(t *testing.T, buckets ...string) {
	t.Helper()
	barrier := []client.Grant{{To: "unused", Right: client.PermissionView}}
	grants := slices.Clone(barrier)
	for _, bucket := range buckets {
		for _, right := range []client.Permission{client.PermissionRead, client.PermissionWrite, client.PermissionDelete} {
			grants = append(grants, client.Grant{To: "app", Right: right, Bucket: bucket})
		}
	}
	// Unlike a grant, a revocation returns only when the other nodes have the new access list.
	if err := errors.Join(c.client.GrantRights(t.Context(), grants), c.client.RevokeRights(t.Context(), barrier)); err != nil {
		t.Fatal(err)
	}
}

func (c *secureCluster) drop(t *testing.T, buckets ...string) {
	t.Helper()
	for _, bucket := range buckets {
		if err := c.client.DropBucket(t.Context(), bucket); err != nil {
			t.Fatal(err)
		}
	}
}

var createAdvice = regexp.MustCompile(`ask an administrator to create it \((starling bucket create (\S+) [^)]*)\)`)

// denial runs a command that must fail because its bucket is missing. It returns the output, and the
// command and the bucket that the error names.
func (c *secureCluster) denial(t *testing.T, command string) (output, advice, bucket string) {
	t.Helper()
	output, err := c.app.run(t, example{code: command})
	m := createAdvice.FindStringSubmatch(output)
	if err == nil || m == nil {
		t.Fatalf("%s: got %v, want an error that says how to create the bucket:\n%s", command, err, output)
	}
	return output, m[1], m[2]
}

// wantOutput runs a command as app.
func (c *secureCluster) wantOutput(t *testing.T, command, want string) {
	t.Helper()
	if output, err := c.app.run(t, example{code: command, output: want}); err != nil {
		t.Errorf("%s: %v\nIt printed:\n%s", command, err, output)
	}
}

// instruction returns the commands with which a page tells an administrator to grant access.
func instruction(t *testing.T, page string) string {
	return findExample(t, page, "sh", "starling user grant").code
}

// findExample returns a page's first example in a language that contains a text.
func findExample(t *testing.T, page, language, text string) example {
	t.Helper()
	examples := readExamples(t, page)
	i := slices.IndexFunc(examples, func(e example) bool { return e.language == language && strings.Contains(e.code, text) })
	if i < 0 {
		t.Fatalf("%s has no %s example with %q", page, language, text)
	}
	return examples[i]
}

// leaseExamples returns the commands that run the examples of leases. The libraries' write to the bucket jobs.
func leaseExamples(t *testing.T, p *programs) []string {
	const page = "docs/develop/leases.md"
	return []string{
		findExample(t, page, "sh", "lease run").code,
		p.once(t, findExample(t, page, "go", "lease.Acquire")),
		p.once(t, findExample(t, "docs/develop/python.md", "python", "db.lease(")),
		p.once(t, findExample(t, "docs/develop/javascript.md", "js", "db.lease(")),
	}
}

// testFirstLease checks that the error's advice and the manual's instruction both lead to a lease.
func testFirstLease(t *testing.T, c *secureCluster, commands []string) {
	mustRun(t, c.admin, "starling bucket create jobs --conflict linearizable")
	c.grant(t, "jobs")
	var advice []string
	for _, command := range commands {
		output, create, _ := c.denial(t, command)
		if !strings.Contains(output, "needs the read, write and delete permissions") {
			t.Errorf("%s: the error does not name all permissions:\n%s", command, output)
		}
		advice = append(advice, create)
	}
	if advice = slices.Compact(advice); len(advice) != 1 {
		t.Fatalf("the errors give different advice: %q", advice)
	}
	mustRun(t, c.admin, advice[0])
	c.grant(t, "leases")
	c.wantOutput(t, commands[0], "running with token …")
	c.drop(t, "leases")

	c.administer(t, instruction(t, "docs/develop/leases.md"))
	for _, command := range commands {
		c.wantOutput(t, command, "")
	}
	c.wantOutput(t, "starling lease show", "no leases…") // the libraries ignore a failed release
	c.drop(t, "jobs")
}

// TestExamplesAsUser runs the commands of the developer pages as a user who may create buckets, but has
// no permission on the cluster.
func TestExamplesAsUser(t *testing.T) {
	long.Test(t)
	pages, err := fs.Glob(os.DirFS(root), "docs/develop/*.md")
	if len(pages) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	for _, page := range pages {
		examples := slices.DeleteFunc(readExamples(t, page), func(e example) bool {
			return e.language != "sh" || e.notRun || strings.Contains(e.code, "starling cluster ") // a task for admin
		})
		if len(examples) == 0 {
			continue
		}
		t.Run(pageName(page), func(t *testing.T) {
			c := startSecureCluster(t)
			c.administer(t, "starling backup enable\nstarling user grant app read write delete manage --bucket '*'")
			mustRun(t, c.app, `export CURL_HOME=$PWD CURL_CA_BUNDLE=$dir/app/ca.crt
printf 'cert %s\nkey %s\n' "$dir/app/app.crt" "$dir/app/app.key" >.curlrc`)
			runExamples(t, c.app, page, examples, strings.NewReplacer("http://127.0.0.1:7404", "https://"+c.apis[0]))
		})
	}
}
