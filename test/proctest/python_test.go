//go:build unix

package proctest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestPythonClient compiles the services with protoc and runs examples/python/client.py, followed by further checks.
// It takes the protoc command from the program's docstring.
func TestPythonClient(t *testing.T) {
	long.Test(t)
	const python = "/usr/bin/python3" // the interpreter that sees Debian's Python packages
	if err := exec.Command(python, "-c", "import grpc, google.protobuf").Run(); err != nil {
		t.Skip("Debian's python3-grpcio is not installed")
	}
	if _, err := exec.LookPath("protoc"); err != nil {
		t.Skip("Debian's protobuf-compiler is not installed")
	}
	program, err := os.ReadFile("../../examples/python/client.py")
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`(?m)^ +protoc -I proto --python_out=examples/python (.*)$`).FindSubmatch(program)
	if command == nil {
		t.Fatal("examples/python/client.py does not show the protoc command")
	}
	dir := t.TempDir()
	proto, err := filepath.Abs("../../proto")
	if err != nil {
		t.Fatal(err)
	}
	compile := exec.Command("sh", "-c", "protoc -I '"+proto+"' --python_out=. "+string(command[1]))
	compile.Dir = dir
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("protoc: %v\n%s", err, out)
	}
	more := `
db.set(b"cart", b"apples", context=b"")
db.set(b"cart", b"pears", context=b"")
values, context = db.get(b"cart")
assert sorted(values) == [b"apples", b"pears"], values
db.set(b"cart", b"apples, pears", context=context)
assert db.get(b"cart")[0] == [b"apples, pears"]
db.delete(b"cart")
assert db.get(b"cart")[0] == []
for i in range(3):
    db.set(b"list", b"%d" % i * 3000000, sort=b"%d" % i)
assert [sort for sort, _ in db.query(b"list")] == [b"0", b"1", b"2"]
request = kv.PutRequest(bucket="default", key=kv.ItemKey(partition_key=b"once"), request_id=request_id())
assert [db.call("Put", request, kv.PutResponse).repeated for _ in range(2)] == [False, True]
call, tries = db.call, []
def lose_first_reply(*args):
    tries.append(call(*args))
    if len(tries) == 1:
        lost = grpc.RpcError()
        lost.code = lambda: grpc.StatusCode.UNAVAILABLE
        raise lost
    return tries[-1]
db.call = lose_first_reply
assert put(db, b"twice", b"v").repeated and len(tries) == 2
`
	path := filepath.Join(dir, "client.py")
	if err := os.WriteFile(path, slices.Concat(program, []byte(more)), 0o600); err != nil {
		t.Fatal(err)
	}
	c := New(t, Options{Nodes: 1})
	out, err := exec.CommandContext(t.Context(), python, path, c.Node(0).Client).CombinedOutput()
	if err != nil || string(out) != "[b'hello']\nINVALID_ARGUMENT\n" {
		t.Errorf("%v: %s", err, out)
	}
}
