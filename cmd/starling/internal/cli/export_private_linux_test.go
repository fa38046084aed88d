package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestExportedFileIsPrivate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		importSample(t, c)
		whole, path := c.mustRun(t, "export", "unicode"), filepath.Join(t.TempDir(), "out")
		export := func(code int, flags ...string) {
			t.Helper()
			r := c.run(t, append([]string{"export", "unicode", "--file", path}, flags...)...)
			info, err := os.Stat(path)
			if err != nil || r.code != code {
				t.Fatalf("%q: exit %d, %v: %s", flags, r.code, err, r.stderr)
			}
			if info.Mode().Perm() != 0o600 || code == cmdenv.ExitOK && readFile(t, path) != whole {
				t.Errorf("%q: the file has the mode %v and %d of %d bytes", flags, info.Mode(), info.Size(), len(whole))
			}
			if err := os.Chmod(path, 0o666); err != nil {
				t.Fatal(err)
			}
		}
		export(cmdenv.ExitOK)
		export(cmdenv.ExitOK, "--force")

		var pages atomic.Int32
		c.cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
			if method == "Scan" && pages.Add(1) > 1 {
				return memcluster.ServerError(codes.Internal, pb.Reason_REASON_INTERNAL, "a disk failed")
			}
			return nil
		})
		export(cmdenv.ExitFailed, "--force")
		c.cluster.InterceptReplies(nil)
		export(cmdenv.ExitOK, "--resume")
	})
}

func TestExportToPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := errors.Join(syscall.Mkfifo(path, 0o644), os.Chmod(path, 0o644)); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		c.mustRun(t, "set", "k", "v")
		c.mustRun(t, "export", "default", "--file", path)
		c.mustRun(t, "export", "default", "--file", path, "--force")
		c.wantLine(t, "export default --resume --file "+path, cmdenv.ExitUsage, "cannot be resumed")
		if got := c.mustRun(t, "export", "default", "--file", "/dev/stdout"); got != "v\n" {
			t.Errorf("stdout received %q", got)
		}
	})
	if got, err := io.ReadAll(pipe); err != nil || string(got) != "v\nv\n" {
		t.Errorf("the pipe received %q, %v", got, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("the pipe was changed: %v, %v", info, err)
	}
}
