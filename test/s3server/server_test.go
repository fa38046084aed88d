//go:build unix

package s3server

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// versitygwPackage is the S3 server. It is installed with go install, so that its dependencies stay out of
// go.mod.
const versitygwPackage = "github.com/versity/versitygw/cmd/versitygw@v1.8.0"

// The bucket, prefix and role names must match deploy/s3/bucket-policy.json.
const (
	bucket, prefix            = "backup", "prod/"
	nodeUser, maintenanceUser = "starling-node", "starling-maintenance"
	admin, secret             = "admin", "dummy-secret"
	region                    = "us-east-1"
)

var toolDir string

func TestMain(m *testing.M) {
	code := m.Run()
	if err := errors.Join(os.RemoveAll(toolDir), proctest.RemoveBinary()); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

var installServer = sync.OnceValues(func() (path string, err error) {
	if toolDir, err = os.MkdirTemp("", "starling-versitygw-"); err != nil {
		return "", err
	}
	cmd := exec.Command("go", "install", versitygwPackage)
	cmd.Dir, cmd.Env = toolDir, append(os.Environ(), "GOBIN="+toolDir, "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("failed to install %s: %w\n%s", versitygwPackage, err, out)
	}
	return filepath.Join(toolDir, "versitygw"), nil
})

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, try func() error) {
	t.Helper()
	for deadline := time.Now().Add(2 * proctest.WaitTimeout); ; time.Sleep(200 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(deadline) {
			must(t, err)
			return
		}
	}
}

// server is a versitygw process with one bucket, which has object lock and the shipped policy.
type server struct {
	t         *testing.T
	dir, addr string
	admin     *minio.Client
}

func start(t *testing.T) *server {
	t.Helper()
	long.Test(t)
	binary, err := installServer()
	addrs, addrErr := spawn.FreeAddrs(1)
	must(t, err, addrErr)
	s := &server{t: t, dir: t.TempDir(), addr: addrs[0]}
	for _, name := range []string{"data", "versions", "users"} {
		must(t, os.Mkdir(s.path(name), 0o700))
	}
	env := []string{"AWS_EC2_METADATA_DISABLED=true"}
	p := &spawn.Process{Name: "versitygw", Binary: binary, LogFile: s.path("log"), Env: env, Args: []string{
		"--port", s.addr, "--access", admin, "--secret", secret, "--iam-dir", s.path("users"), "--quiet", "--keep-alive",
		"posix", "--versioning-dir", s.path("versions"), s.path("data"),
	}}
	must(t, p.Start())
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Log(p.Tail(20))
		}
	})
	s.admin = s.client(admin)
	eventually(t, func() error {
		if !p.Running() {
			t.Fatal("versitygw has exited")
		}
		return s.admin.MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{ObjectLocking: true})
	})
	for _, user := range []string{nodeUser, maintenanceUser} {
		cmd := exec.CommandContext(t.Context(), binary, "admin", "--access", admin, "--secret", secret, "--endpoint-url", "http://"+s.addr,
			"create-user", "--access", user, "--secret", secret, "--role", "user")
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("failed to create %s: %v\n%s", user, err, out)
		}
		must(t, os.WriteFile(s.path(user), fmt.Appendf(nil, "[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n", user, secret), 0o600))
	}
	must(t, s.admin.SetBucketPolicy(t.Context(), bucket, shippedPolicy(t)))
	return s
}

// shippedPolicy adapts the shipped policy to versitygw, whose principals are access keys. It omits
// the statements with conditions, because versitygw does not know their condition keys.
func shippedPolicy(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/s3/bucket-policy.json")
	must(t, err)
	var policy struct {
		Version   string
		Statement []map[string]any
	}
	must(t, json.Unmarshal([]byte(strings.ReplaceAll(string(text), "arn:aws:iam::111122223333:role/", "")), &policy))
	policy.Statement = slices.DeleteFunc(policy.Statement, func(s map[string]any) bool { return s["Condition"] != nil })
	text, err = json.Marshal(policy)
	must(t, err)
	return string(text)
}

func (s *server) path(name string) string { return filepath.Join(s.dir, name) }

// location returns the archive's URL. It omits the region, so that the tests cover region
// detection.
func (s *server) location() string {
	return "s3://" + bucket + "/" + prefix + "?endpoint=http://" + s.addr
}

func (s *server) client(user string) *minio.Client {
	c, err := minio.New(s.addr, &minio.Options{Creds: credentials.NewStaticV4(user, secret, ""), Region: region, MaxRetries: 1})
	must(s.t, err)
	return c
}

func (s *server) openStore(user string, lock time.Duration) *store.Store {
	archiveStore, err := store.Open(s.location(), store.Options{
		CredentialsFile: s.path(user), ObjectLockDuration: lock,
	})
	must(s.t, err)
	return archiveStore
}

// remainingLockTime returns the remaining lock time of an object's current version.
func (s *server) remainingLockTime(name string) time.Duration {
	s.t.Helper()
	info, err := s.admin.StatObject(s.t.Context(), bucket, prefix+name, minio.StatObjectOptions{})
	must(s.t, err)
	until, err := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	must(s.t, err)
	return time.Until(until)
}
