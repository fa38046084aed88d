package diagcmd

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/doctor"
)

const (
	// A debug bundle fetches at most maxBundleBytesPerNode from each node, for at most
	// bundleNodeTimeout. It queries bundleConcurrency nodes at a time.
	maxBundleBytesPerNode = 2 << 20
	bundleNodeTimeout     = 10 * time.Second
	bundleConcurrency     = 8
)

// bundleEndpoint maps a path on a node's HTTP port to a file in the bundle.
type bundleEndpoint struct{ path, file string }

// bundleEndpoints lists the HTTP pages that are fetched from each node, most useful first. No page
// contains item keys or values.
var bundleEndpoints = []bundleEndpoint{
	{"/readyz", "readyz.txt"}, {"/debug/node", "node.json"}, {"/debug/log", "log.txt"}, {"/metrics", "metrics.txt"},
	{"/debug/pprof/goroutine?debug=1", "goroutines.txt"},
}

// profileEndpoints are fetched in addition to bundleEndpoints if --profiles is set.
var profileEndpoints = []bundleEndpoint{
	{"/debug/pprof/heap", "heap.pprof"},
	{"/debug/pprof/profile?seconds=5", "cpu.pprof"},
}

// bundleOptions holds the flags of the "debug bundle" command.
type bundleOptions struct{ anonymize, includeProfiles bool }

// bundle writes a debug bundle: a zip file of diagnostic data from the cluster and its nodes.
type bundle struct {
	bundleOptions
	out        *zip.Writer
	now        time.Time
	pseudonyms *pseudonymizer // nil unless --anonymous is set
	omissions  []string       // lines of missing.txt: each names uncollected data and the reason
}

// writeBundle writes a bundle to a new file and returns the number of nodes that responded. It
// removes the file on failure.
func writeBundle(
	ctx context.Context, env *cmdenv.Env, c *client.Client, path string, o bundleOptions,
) (nodes int, err error) {
	status, err := c.Status(ctx)
	if err != nil {
		return 0, err
	}
	httpClient, err := env.NewHTTPClient(bundleNodeTimeout)
	if err != nil {
		return 0, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, cmdenv.Usagef("%w: specify a file that does not exist yet", err)
	}
	defer func() {
		if err = errors.Join(err, file.Close()); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}()
	b := &bundle{bundleOptions: o, out: zip.NewWriter(file), now: time.Now()}
	if o.anonymize {
		b.pseudonyms = newPseudonymizer(status)
	}
	nodes, err = b.collect(ctx, c, httpClient, status)
	return nodes, errors.Join(err, b.out.Close())
}

func (b *bundle) collect(
	ctx context.Context, c *client.Client, httpClient *cmdenv.HTTPClient, status *client.Status,
) (nodes int, err error) {
	buckets, fetchErr := c.ListBuckets(ctx, client.WithUsage())
	b.pseudonyms.addBuckets(buckets) // assign pseudonyms before any file mentions a bucket
	backups, backupsErr := c.CheckArchive(ctx)
	if b.pseudonyms != nil && backupsErr == nil {
		b.pseudonyms.add("archive", backups.Place)
	}
	// Fetch the nodes' HTTP pages before writing the cluster-wide files. The pages include each
	// node's settings, which contain host names and paths that --anonymous must also replace in
	// those files.
	numResponded, err := b.fetchNodes(ctx, httpClient, status.Nodes)
	add := func(name string, response any, fetchErr error) {
		if fetchErr != nil {
			b.omissions = append(b.omissions, name+": "+fetchErr.Error())
			return
		}
		var text bytes.Buffer
		err = errors.Join(err, render.EncodeJSON(&text, render.JSONValue(response)), b.addFile(name, text.Bytes()))
	}
	add("buckets.json", buckets, fetchErr)
	add("status.json", status, nil)
	findings, fetchErr := doctor.RunChecks(ctx, c)
	add("doctor.json", findings, fetchErr)
	ring, fetchErr := c.DescribeRing(ctx)
	add("ring.json", ring, fetchErr)
	hints, fetchErr := c.Hints(ctx)
	add("hints.json", hints, fetchErr)
	tasks, fetchErr := c.Tasks(ctx)
	add("tasks.json", tasks, fetchErr)
	slow, fetchErr := c.SlowRequests(ctx)
	if fetchErr == nil {
		for _, r := range slow.Requests {
			b.pseudonyms.addUser(r.User)
		}
	}
	add("slow.json", slow, fetchErr)
	add("backups.json", backups, backupsErr)

	if len(b.omissions) > 0 {
		err = errors.Join(err, b.addFile("missing.txt", []byte(strings.Join(b.omissions, "\n")+"\n")))
	}
	return numResponded, err
}

// fetchNodes queries the nodes with bounded concurrency and adds their pages to the bundle. It
// returns the number of nodes that responded. It writes no page until it has the settings of all
// nodes, because one node's log can contain a name that only another node's settings identify.
func (b *bundle) fetchNodes(
	ctx context.Context, httpClient *cmdenv.HTTPClient, nodes []client.NodeStatus,
) (numResponded int, err error) {
	pages, problems := make([]map[string][]byte, len(nodes)), make([][]string, len(nodes))
	sem := make(chan struct{}, bundleConcurrency)
	var wg sync.WaitGroup
	for i, n := range nodes {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			pages[i], problems[i] = b.fetchNode(ctx, httpClient, n)
		})
	}
	wg.Wait()
	for i := range nodes {
		b.omissions = append(b.omissions, problems[i]...)
		b.pseudonyms.addSettings(pages[i]["node.json"])
		b.pseudonyms.addUsersIn(pages[i]["metrics.txt"])
		b.pseudonyms.addUsersIn(pages[i]["log.txt"])
		b.pseudonyms.addURLsIn(string(pages[i]["log.txt"]))
	}
	for i, n := range nodes {
		if len(pages[i]) > 0 {
			numResponded++
		}
		for _, p := range b.endpoints() {
			if text := pages[i][p.file]; len(text) > 0 {
				err = errors.Join(err, b.addFile("nodes/"+nodeDirName(n)+"/"+p.file, text))
			}
		}
	}
	return numResponded, err
}

func (b *bundle) endpoints() []bundleEndpoint {
	if !b.includeProfiles {
		return bundleEndpoints
	}
	return append(bundleEndpoints[:len(bundleEndpoints):len(bundleEndpoints)], profileEndpoints...)
}

// fetchNode fetches a node's pages within the size and time limits. It returns the pages by file
// name, and a description of each page that is missing or truncated.
func (b *bundle) fetchNode(
	ctx context.Context, httpClient *cmdenv.HTTPClient, n client.NodeStatus,
) (pages map[string][]byte, problems []string) {
	ctx, cancel := context.WithTimeout(ctx, bundleNodeTimeout)
	defer cancel()
	pages = make(map[string][]byte)
	remaining := int64(maxBundleBytesPerNode)
	for _, p := range b.endpoints() {
		text, err := httpClient.Get(ctx, n, p.path, remaining)
		switch {
		case err != nil && p.path == "/readyz" && len(text) > 0: // the body explains why the node is not ready
			pages[p.file] = text
		// Nodes usually run without --pprof, so a missing goroutine dump is reported only if the
		// user asked for profiles.
		case err != nil && strings.HasPrefix(p.path, "/debug/pprof/") && !b.includeProfiles:
		case err != nil:
			problems = append(problems, n.Name+", "+p.file+": "+err.Error())
		case int64(len(text)) == remaining:
			problems = append(problems, fmt.Sprintf(
				"%s, %s: truncated or omitted because the bundle reached its size limit of %d MiB per node",
				n.Name, p.file, maxBundleBytesPerNode>>20))
			if strings.HasSuffix(p.file, ".txt") { // other formats are useless when truncated
				pages[p.file] = text
			}
		default:
			pages[p.file] = text
		}
		remaining -= int64(len(pages[p.file]))
		if len(pages) == 0 {
			return nil, problems // the node is not responding
		}
	}
	return pages, problems
}

func (b *bundle) addFile(name string, content []byte) error {
	if b.pseudonyms != nil {
		name, content = b.pseudonyms.replacePath(name), b.pseudonyms.anonymizeFile(name, content)
	}
	w, err := b.out.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: b.now})
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	_, err = io.Copy(w, bytes.NewReader(content))
	return err
}

// nodeDirName converts a node's name to a directory name that is valid on every platform.
func nodeDirName(n client.NodeStatus) string {
	name := strings.Map(func(r rune) rune {
		if r == '-' || r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' {
			return r
		}
		return '_'
	}, n.Name)
	if name != n.Name {
		name += "-" + n.ID.String() // sanitized names may collide
	}
	return name
}
