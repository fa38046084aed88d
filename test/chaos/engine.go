//go:build unix

package chaos

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// containerEngine holds the commands of a container engine.
type containerEngine struct {
	composeCommand []string // docker compose, or docker-compose
}

// commandTimeout limits each command. On a busy machine, even printing a version can take many seconds.
const commandTimeout = 5 * time.Minute

// findEngine detects a running container engine and compose. The error names the missing part.
func findEngine(ctx context.Context) (*containerEngine, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	engine, err := probeEngine(ctx)
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("the container engine did not answer: %w", ctx.Err())
	}
	return engine, err
}

func probeEngine(ctx context.Context) (*containerEngine, error) {
	if _, err := runCommandContext(ctx, nil, nil, "docker", "version", "--format", "{{.Server.Version}}"); err != nil {
		return nil, fmt.Errorf("no container engine is available: %w", err)
	}
	var last error
	for _, compose := range [][]string{{"docker", "compose"}, {"docker-compose"}} {
		if _, last = runCommandContext(ctx, nil, nil, compose[0], append(compose[1:], "version")...); last == nil {
			return &containerEngine{composeCommand: compose}, nil
		}
	}
	return nil, fmt.Errorf("neither docker compose nor docker-compose is installed: %w", last)
}

// CheckContainerEngine returns an error if a compose cluster cannot run on this machine. The error
// wraps context.DeadlineExceeded if the engine is installed but hangs.
func CheckContainerEngine(ctx context.Context) error {
	_, err := findEngine(ctx)
	return err
}

// runCommand runs a command with its own timeout, so that canceling the run does not interrupt cleanup.
func runCommand(stdin io.Reader, env []string, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return runCommandContext(ctx, stdin, env, name, args...)
}

// runCommandContext runs a command and returns its stdout. It uses a separate process group, so
// Ctrl-C in the terminal does not reach the command.
func runCommandContext(
	ctx context.Context, stdin io.Reader, env []string, name string, args ...string,
) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &errs
	cmd.Env = append(os.Environ(), env...)
	if err := spawn.StartInProcessGroup(cmd); err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	if err := cmd.Wait(); err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(errs.String()))
	}
	return strings.TrimSpace(out.String()), nil
}

func docker(args ...string) (string, error) { return runCommand(nil, nil, "docker", args...) }
