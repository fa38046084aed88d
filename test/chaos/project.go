//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/tools/spawn"
)

const (
	// composeFile is the compose file shipped to users, and numComposeNodes is its number of services.
	composeFile     = "deploy/docker-compose.yml"
	numComposeNodes = 5
)

// project is an instance of composeFile with its own name, subnet, ports and image, so that it can
// run alongside other instances.
type project struct {
	engine    *containerEngine
	root      string // repository root
	files     []string
	env       []string
	name      string
	image     string
	subnet    string // the first three octets
	nodeAddrs []spawn.Addrs
}

// newProject prepares a cluster without starting it. It writes an override file to dir. The file
// assigns static addresses, which survive a disconnect, and adds settings, which are lines of YAML,
// to every service.
func newProject(ctx context.Context, dir, prefix string, settings ...string) (*project, error) {
	e, err := findEngine(ctx)
	if err != nil {
		return nil, err
	}
	root, err := runCommandContext(ctx, nil, nil, "go", "list", "-m", "-f", "{{.Dir}}")
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("%s-%d", prefix, os.Getpid())
	p := &project{
		engine: e, root: root, name: name, image: name + ":test",
		subnet: fmt.Sprintf("10.%d.%d", 64+rand.IntN(128), rand.IntN(256)),
		files:  []string{filepath.Join(root, composeFile), filepath.Join(dir, "override.yaml")},
	}
	addrs, err := spawn.FreeAddrs(3 * numComposeNodes)
	if err != nil {
		return nil, err
	}
	p.env = []string{"STARLING_IMAGE=" + p.image}
	var text strings.Builder
	text.WriteString("services:\n")
	for i := range numComposeNodes {
		at := spawn.Addrs{Client: addrs[2*i], HTTP: addrs[2*i+1]}
		p.nodeAddrs = append(p.nodeAddrs, at)
		p.env = append(p.env, fmt.Sprintf("STARLING_PORT_%d=%s", i+1, portOf(at.Client)), fmt.Sprintf("STARLING_HTTP_%d=%s", i+1, portOf(at.HTTP)))
		p.env = append(p.env, fmt.Sprintf("STARLING_API_%d=%s", i+1, portOf(addrs[2*numComposeNodes+i])))
		fmt.Fprintf(&text, "  %s:\n    networks: {default: {ipv4_address: %s}}\n", nodeName(i), p.ip(i))
		for _, s := range settings {
			text.WriteString("    " + s + "\n")
		}
	}
	fmt.Fprintf(&text, "networks: {default: {ipam: {config: [{subnet: %s.0/24}]}}}\n", p.subnet)
	return p, os.WriteFile(p.files[1], []byte(text.String()), 0o600)
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

func (p *project) ip(i int) string { return fmt.Sprintf("%s.%d", p.subnet, 11+i) }

// buildImage builds the image. It cannot be canceled, because the engine would continue the build and
// leak the image.
func (p *project) buildImage() error {
	_, err := runCommand(nil, nil, filepath.Join(p.root, "scripts", "image"), p.image)
	return err
}

// runCompose runs a compose subcommand.
func (p *project) runCompose(args ...string) (string, error) {
	all := append(slices.Clone(p.engine.composeCommand[1:]), "-p", p.name)
	for _, f := range p.files {
		all = append(all, "-f", f)
	}
	return runCommand(nil, p.env, p.engine.composeCommand[0], append(all, args...)...)
}

// up starts all stopped nodes and returns the container IDs in node order.
func (p *project) up() (ids []string, err error) {
	if _, err := p.runCompose("up", "-d"); err != nil {
		return nil, err
	}
	for i := range numComposeNodes {
		id, err := p.runCompose("ps", "-q", nodeName(i))
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// ClientAddrs returns the client address of each node, in node order.
func (p *project) ClientAddrs() (addrs []string) {
	for _, at := range p.nodeAddrs {
		addrs = append(addrs, at.Client)
	}
	return addrs
}

// setContainerConnected disconnects a node's container from the network, or reconnects it with the
// same address.
func (p *project) setContainerConnected(i int, id string, plugged bool) error {
	network := p.name + "_default"
	args := []string{"network", "disconnect", "-f", network, id}
	if plugged {
		args = []string{"network", "connect", "--ip", p.ip(i), "--alias", nodeName(i), network, id}
	}
	_, err := docker(args...)
	return err
}

// checkCleanExit returns an error unless the container exited with code 0.
func checkCleanExit(name, id string) error {
	code, err := docker("inspect", "-f", "{{.State.ExitCode}}", id)
	if err == nil && code != "0" {
		err = fmt.Errorf("%s exited with code %s after SIGTERM; log tail:\n%s", name, code, containerLogTail(id))
	}
	return err
}

// containerLogTail returns the last lines of a container's log.
func containerLogTail(id string) string {
	log, err := runCommand(nil, nil, "sh", "-c", `docker logs --tail 15 "$1" 2>&1`, "sh", id)
	if err != nil {
		return err.Error()
	}
	return log
}

// remove deletes the cluster's containers, network, volumes and image.
func (p *project) remove() error {
	_, down := p.runCompose("down", "-v", "--remove-orphans", "-t", "1")
	_, image := docker("rmi", p.image)
	return errors.Join(down, image)
}
