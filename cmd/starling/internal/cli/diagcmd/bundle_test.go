package diagcmd

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// A host name in one node's log must be anonymized even if only another node's settings list it.
func TestBundleAnonymizesHostsOfOtherNodes(t *testing.T) {
	nodes := []client.NodeStatus{{Name: "a"}, {Name: "b"}}
	for i := range nodes {
		id := nodes[i].ID.String()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(nodehttp.IDHeader, id)
			if r.URL.Path == "/debug/node" {
				fmt.Fprintf(w, `{"settings": {"join": "seed%d.example.com:7402"}}`, i)
			} else {
				fmt.Fprintf(w, "seed%d.example.com", 1-i)
			}
		}))
		defer server.Close()
		nodes[i].HTTPAddr = server.Listener.Addr().String()
	}
	httpClient, err := new(cmdenv.Env).NewHTTPClient(bundleNodeTimeout)
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	b := &bundle{out: zip.NewWriter(&file), pseudonyms: newPseudonymizer(&client.Status{Nodes: nodes})}
	if _, err := b.fetchNodes(t.Context(), httpClient, nodes); err != nil {
		t.Fatal(err)
	}
	if err := b.out.Close(); err != nil {
		t.Fatal(err)
	}
	files, err := zip.NewReader(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"nodes/node-1/log.txt": "host-2", "nodes/node-2/log.txt": "host-1"} {
		if got, err := fs.ReadFile(files, name); string(got) != want {
			t.Errorf("%s contains %q (%v), want %q", name, got, err, want)
		}
	}
}
