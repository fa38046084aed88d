//go:build unix

package clients

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// appEnviron is the environment of an application that has installed both libraries.
type appEnviron []string

// TestExampleApplications tests the fixtures of both libraries, and the web applications in examples.
func TestExampleApplications(t *testing.T) {
	long.Test(t)
	env := installForApps(t)
	t.Run("own tests", env.testOwnTests)
	t.Run("manual", env.testManual)
	t.Run("interrupted runner", env.testInterruptedRunner)
	t.Run("servers", env.testServers)
}

func installForApps(t *testing.T) appEnviron {
	binary, err := proctest.Binary()
	must(t, err)
	clients, err := filepath.Abs(root + "/clients")
	must(t, err)
	dir := t.TempDir()
	must(t, os.Symlink(clients+"/javascript", dir+"/starling-db"))
	env := appEnviron(append(spawn.ServerEnviron(), "TEST_STARLING_BINARY="+binary, "PYTHONPATH="+dir+"/site",
		"PYTHONDONTWRITEBYTECODE=1", "PYTEST_ADDOPTS=-p no:cacheprovider", "NODE_PATH="+dir+":/usr/share/nodejs"))
	// pytest finds the plugin only in an installed package. pip writes to the source, so it gets a copy.
	env.run(t, clients+"/python", "sh", "-c", `mkdir "$0" && cp -R pyproject.toml LICENSE src "$0"`, dir+"/source")
	env.run(t, dir, python, "-m", "pip", "install", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir",
		"--target", "site", "./source")
	return env
}

// run runs a command that must succeed, and returns its output.
func (env appEnviron) run(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Env = dir, env
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}

// start starts a command in its own process group. If listener is not nil, it becomes descriptor 3.
func (env appEnviron) start(t *testing.T, dir string, listener *os.File, args ...string) *spawn.Process {
	p := &spawn.Process{
		Name: args[0], Binary: args[0], Args: args[1:], Env: env, LogFile: t.TempDir() + "/log", OwnProcessGroup: true,
		BeforeStart: func(cmd *exec.Cmd) error {
			cmd.Dir, cmd.ExtraFiles = dir, []*os.File{listener}
			return nil
		},
	}
	must(t, p.Start())
	t.Cleanup(func() {
		if p.Running() {
			_ = syscall.Kill(-p.PID(), syscall.SIGKILL) // it may have exited meanwhile
		}
		<-p.Exited()
		if t.Failed() {
			t.Logf("%s printed:\n%s", args, p.ReadLog())
		}
	})
	return p
}

// awaitPrinted waits until a process prints a match of the pattern, and returns the first group.
func awaitPrinted(t *testing.T, p *spawn.Process, pattern string) (group string) {
	t.Helper()
	eventually(t, func() error {
		match := regexp.MustCompile(pattern).FindStringSubmatch(p.ReadLog())
		if match == nil && !p.Running() {
			t.Fatalf("%s exited", p.Name)
		} else if match == nil {
			return fmt.Errorf("%s did not print %s", p.Name, pattern)
		}
		group = match[1]
		return nil
	})
	return group
}

// withPrivateTemp returns an environment with a new TMPDIR, and a check that no cluster's data is in it.
func (env appEnviron) withPrivateTemp(t *testing.T) (appEnviron, func() error) {
	dir := t.TempDir()
	return append(slices.Clone(env), "TMPDIR="+dir), func() error {
		if left, _ := filepath.Glob(dir + "/starling-dev-*"); len(left) > 0 { // the pattern is valid
			return fmt.Errorf("the data of a cluster remains: %s", left)
		}
		return nil
	}
}

func (env appEnviron) testOwnTests(t *testing.T) {
	skipped := regexp.MustCompile(`\d skipped|skipped[ =][1-9]`)
	for dir, command := range map[string][]string{
		"examples/flask":       {python, "-m", "pytest"},
		"examples/express":     {"node", "--test"},
		"clients/python/tests": {python, "-m", "unittest", "test_testing.ServerTest"},
		"clients/javascript":   {"node", "--test", "test/testing.test.js"},
	} {
		t.Run(dir, func(t *testing.T) {
			env, checkNoData := env.withPrivateTemp(t)
			if out := env.run(t, filepath.Join(root, dir), command...); skipped.MatchString(out) {
				t.Errorf("tests were skipped:\n%s", out)
			}
			eventually(t, checkNoData)
		})
	}
}

func (env appEnviron) testManual(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/develop/testing.md")
	must(t, err)
	blocks := regexp.MustCompile("(?s)```(python|js)\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	must(t, atLeast("examples on the page", len(blocks), 3))
	for _, block := range blocks {
		command := []string{python, "example.py"}
		if block[1] == "js" {
			command = []string{"node", "example.js"}
		} else if strings.Contains(block[2], "def test_") {
			command = []string{python, "-m", "pytest", "example.py"}
		}
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, command[len(command)-1]), []byte(block[2]), 0o600))
		env.run(t, dir, command...)
	}
}

// These tests print the address of their cluster, and then hang.
const (
	hangingPytest = `import time
def test_hang(starling_cluster):
    print("cluster at", starling_cluster.address, flush=True)
    time.sleep(600)`
	hangingNodeTest = `const cluster = new (require('starling-db/testing').Cluster)();
require('node:test').test('hang', async () => {
  console.log('cluster at', (await cluster.start()).address);
  await require('node:timers/promises').setTimeout(600_000);
});`
)

// testInterruptedRunner signals a test runner's whole process group, as a terminal or a CI system does.
func (env appEnviron) testInterruptedRunner(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/test_hang.py", []byte(hangingPytest), 0o600))
	// The wrapper records the server's process ID.
	must(t, os.WriteFile(dir+"/wrapper", []byte("#!/bin/sh\necho $$ >pid\nexec \"$SERVER\" \"$@\"\n"), 0o700))
	binary, err := proctest.Binary()
	must(t, err)
	for name, command := range map[string][]string{
		"pytest": {python, "-m", "pytest", "-s"}, "node": {"node", "-e", hangingNodeTest},
	} {
		for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
			t.Run(name+" "+signal.String(), func(t *testing.T) {
				env, checkNoData := env.withPrivateTemp(t)
				runner := append(env, "TEST_STARLING_BINARY="+dir+"/wrapper", "SERVER="+binary).start(t, dir, nil, command...)
				awaitPrinted(t, runner, `cluster at (\S+)\n`)
				pid, err := os.ReadFile(dir + "/pid")
				must(t, err)
				if checkNoData() == nil || checkExited(string(pid)) == nil {
					t.Fatal("the checks do not detect a running cluster")
				}
				must(t, syscall.Kill(-runner.PID(), signal))
				eventually(t, func() error { return checkExited(string(pid)) })
				must(t, checkNoData())
			})
		}
	}
}

// checkExited accepts a zombie, because the first process of a container may never reap an orphan.
func checkExited(pid string) error {
	out, _ := exec.Command("ps", "-o", "stat=", "-p", strings.TrimSpace(pid)).Output() // fails if there is none
	if state := strings.TrimSpace(string(out)); state != "" && state[0] != 'Z' {
		return fmt.Errorf("the server is still running, in state %s", state)
	}
	return nil
}

func (env appEnviron) testServers(t *testing.T) {
	api := "http://" + proctest.StartDev(t, "--nodes", "1", "--random-ports").APIAddr
	env = append(env, "DATABASE_URLS="+api, "PORT=0")
	// Both servers load the application, which opens connections, before they fork.
	for name, command := range map[string][]string{
		"gunicorn": {
			python, "-m", "gunicorn", "--preload", "--workers", "4", "--bind", "fd://3",
			"--access-logfile", "-", "--access-logformat", "served by %(p)s", "app:from_environment()",
		},
		"uwsgi": {
			"uwsgi_python3", "--master", "--processes", "4", "--need-app", "--http-socket", "fd://3",
			"--log-format", "served by <%(pid)>", "--module", "app:from_environment()",
		},
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			must(t, err)
			file, err := listener.File()
			must(t, err)
			server := env.start(t, root+"/examples/flask", file, command...)
			must(t, file.Close())
			must(t, listener.Close())
			eventually(t, func() error { // a worker may start late
				browseConcurrently(t, "http://"+listener.Addr().String())
				workers := map[string]bool{}
				for _, worker := range regexp.MustCompile(`served by <\d+>`).FindAllString(server.ReadLog(), -1) {
					workers[worker] = true
				}
				return atLeast("workers that served requests", len(workers), 2)
			})
		})
	}
	t.Run("express", func(t *testing.T) {
		server := env.start(t, root+"/examples/express", nil, "node", "server.js")
		browseConcurrently(t, awaitPrinted(t, server, `listening at (\S+)\n`))
		must(t, server.Signal(syscall.SIGTERM))
		if code, err := server.Wait(proctest.WaitTimeout); err != nil || code != 0 {
			t.Errorf("after SIGTERM: exit code %d, %v", code, err)
		}
	})
}

// browseConcurrently checks that each user sees only their own session, and that each view counts once.
func browseConcurrently(t *testing.T, url string) {
	const users, viewsPerUser = 8, 20
	before, err := (&browser{url: url}).request("GET", "/views", "")
	must(t, err)
	var running sync.WaitGroup
	for i := range users {
		running.Go(func() {
			b, name := &browser{url: url}, fmt.Sprint("user", i)
			if _, err := b.request("POST", "/login", "user="+name); err != nil {
				t.Error(err)
				return
			}
			for range viewsPerUser {
				if page, err := b.request("GET", "/", ""); err != nil || page.User != name {
					t.Errorf("%s sees the session of %q (%v)", name, page.User, err)
					return
				}
			}
		})
	}
	running.Wait()
	after, err := (&browser{url: url}).request("GET", "/views", "")
	must(t, err)
	if got := after.Views - before.Views; got != users*viewsPerUser {
		t.Errorf("the counter grew by %d, want %d", got, users*viewsPerUser)
	}
}

// browser is one user of an example application.
type browser struct{ url, cookie string }

type webPage struct {
	User  string
	Views int
}

func (b *browser) request(method, path, form string) (page webPage, err error) {
	request, err := http.NewRequest(method, b.url+path, strings.NewReader(form))
	if err != nil {
		return page, err
	}
	request.Close = true // uWSGI closes each connection without announcing it
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Cookie", b.cookie)
	response, err := (&http.Client{Timeout: 2 * proctest.WaitTimeout}).Do(request)
	if err != nil {
		return page, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusNoContent:
		b.cookie, _, _ = strings.Cut(response.Header.Get("Set-Cookie"), ";")
		return page, nil
	case http.StatusOK:
		err = json.NewDecoder(response.Body).Decode(&page)
		return page, err
	}
	body, _ := io.ReadAll(response.Body) // only for the message
	return page, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
}
