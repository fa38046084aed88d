package cmdenv

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/starling-db/starling/internal/base/textfile"
	"github.com/starling-db/starling/internal/security/secret"
)

// ReadArgument returns the bytes of an argument. "-" reads all of stdin, and is allowed once per
// command.
func (env *Env) ReadArgument(arg, argName string) ([]byte, error) {
	if arg != "-" {
		return []byte(arg), nil
	}
	if env.stdinConsumed {
		return nil, Usagef("%s: only one argument can be read from stdin (-)", argName)
	}
	env.stdinConsumed = true
	b, err := ReadValue(env.In, "stdin")
	if err != nil {
		return nil, fmt.Errorf("%s: %w", argName, err)
	}
	return b, nil
}

// maxValueBytes limits a key or value read from a file or stdin. It is the maximum size of a
// request.
const maxValueBytes = 64 << 20

// ReadValue reads all of r, and fails if it is too large for a request. source names r in errors.
func ReadValue(r io.Reader, source string) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxValueBytes+1))
	if err != nil {
		return nil, fmt.Errorf("failed to read %s: %w", source, err)
	}
	if len(b) > maxValueBytes {
		return nil, Usagef("%s exceeds the limit of %d bytes", source, maxValueBytes)
	}
	return b, nil
}

// ReadPassword prompts for a password on the terminal without echo, or reads the next line of
// stdin.
func (env *Env) ReadPassword(ctx context.Context, prompt string) (secret.Text, error) {
	var line string
	var err error
	if f, ok := env.In.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		line, err = env.readTerminalPassword(ctx, int(f.Fd()), prompt)
	} else {
		if env.passwordReader == nil { // one command may read several passwords
			env.passwordReader = bufio.NewReaderSize(textfile.NewReader(env.In), maxPasswordBytes)
		}
		var read []byte
		if read, err = env.passwordReader.ReadSlice('\n'); errors.Is(err, io.EOF) {
			err = nil
		}
		line = strings.TrimSuffix(strings.TrimSuffix(string(read), "\n"), "\r")
		if strings.Contains(line, textfile.Replacement) {
			return secret.Text{}, Usagef("the password on stdin is invalid UTF-16 or contains U+FFFD: save it again as UTF-8")
		}
	}
	if err != nil {
		return secret.Text{}, fmt.Errorf("failed to read the password: %w", err)
	}
	if line == "" {
		return secret.Text{}, Usagef("the password is empty")
	}
	return secret.New(line), nil
}

// maxPasswordBytes limits the length of a password line, in bytes. The server's limit is lower.
const maxPasswordBytes = 4096

// readTerminalPassword reads a line from a terminal without echo. If ctx is canceled, it restores
// the terminal and returns, although the read remains blocked in its goroutine.
func (env *Env) readTerminalPassword(ctx context.Context, fd int, prompt string) (string, error) {
	oldState, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	type read struct {
		line []byte
		err  error
	}
	done := make(chan read, 1)
	fmt.Fprint(env.Err, prompt)
	defer fmt.Fprintln(env.Err)
	go func() {
		line, err := term.ReadPassword(fd)
		done <- read{line, err}
	}()
	select {
	case r := <-done:
		return string(r.line), r.err
	case <-ctx.Done():
		return "", errors.Join(ctx.Err(), term.Restore(fd, oldState))
	}
}
