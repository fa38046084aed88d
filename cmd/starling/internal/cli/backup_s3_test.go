package cli

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// startS3WithPrivateCA starts a fake S3 server whose certificate has a private CA. The server
// accepts only the access key issued by a fake container credentials agent. startS3WithPrivateCA
// points the AWS environment variables at that agent.
func startS3WithPrivateCA(t *testing.T) (endpoint, caFile string) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"AccessKeyId":"role","SecretAccessKey":"dummy"}`)
	}))
	t.Cleanup(agent.Close)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.URL)
	t.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN", "")
	t.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "")
	t.Setenv("AWS_ACCESS_KEY_ID", "dummy")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "dummy")
	s3 := gofakes3.New(s3mem.New(), gofakes3.WithAutoBucket(true)).Server()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=role/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if r.Header.Get("X-Amz-Trailer") != "" { // gofakes3 decodes only signed chunks
			object, _ := io.ReadAll(httputil.NewChunkedReader(r.Body))
			r.Body = io.NopCloser(bytes.NewReader(object))
			r.Header = http.Header{"Content-Length": {fmt.Sprint(len(object))}}
		}
		s3.ServeHTTP(w, r)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	caFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{
		Type: "CERTIFICATE", Bytes: server.Certificate().Raw,
	}), 0o600); err != nil {
		t.Fatal(err)
	}
	return server.URL, caFile
}

func TestCredentialsSourceAndPrivateCA(t *testing.T) {
	endpoint, ca := startS3WithPrivateCA(t)
	first, second := "s3://vault/first?region=us-east-1&endpoint="+endpoint,
		"s3://vault/second?region=us-east-1&endpoint="+endpoint
	key := filepath.Join(t.TempDir(), "key")
	access := []string{"--key", key, "--credentials-source", "container", "--archive-ca", ca}
	settings := cli{}.mustRun(t, append([]string{"backup", "init", first}, access...)...)
	if !strings.Contains(settings, "--archive-credentials-source container --archive-ca ") {
		t.Errorf("backup init printed %q", settings)
	}

	cluster := testcluster.New(t,
		testcluster.Options{Nodes: 1, IgnoreUnrelatedGoroutines: true, Configure: func(_ int, c *config.Config) {
			c.Archive, c.ArchiveKey, c.ArchiveCredentialsSource, c.ArchiveCA = first, key, "container", ca
		}})
	cluster.Eventually("backups are enabled", func() bool {
		_, err := cluster.Admin(0).SetArchiving(t.Context(), &pb.SetArchivingRequest{On: true})
		return err == nil
	})
	copyArchive := func(flags ...string) runResult {
		return cli{}.run(t, slices.Concat([]string{"backup", "copy", first, second}, access, flags)...)
	}
	cluster.Eventually("the archive is copied", func() bool {
		return copyArchive("--to-credentials-source", "container", "--to-archive-ca", ca).code == 0
	})

	// The destination inherits neither flag from the source.
	if r := copyArchive("--to-archive-ca", ca); r.code != cmdenv.ExitPermission {
		t.Errorf("without the destination's credentials: %+v", r)
	}
	if r := copyArchive("--to-credentials-source", "container"); r.code == 0 ||
		!strings.Contains(fmt.Sprint(r), "certificate") {
		t.Errorf("without the destination's CA: %+v", r)
	}
}
