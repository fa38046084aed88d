package itemcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// addSessionFlag adds --session.
func (f *requestFlags) addSessionFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.sessionFile, "session", "",
		"keep a session token in `FILE`; commands that share the file see each other's reads and writes")
}

// runInSession runs call with session guarantees, such as read-your-writes. It loads the session
// token, which records what earlier commands read and wrote, from the --session file, and saves the
// updated token afterward. It saves the token even if call fails, because a read that fails with
// "not found" can also update the token.
func (f *requestFlags) runInSession(
	ctx context.Context, c *client.Client, opts []client.CallOption,
	call func(context.Context, *client.Client, ...client.CallOption) error,
) error {
	text, err := readSessionFile(f.sessionFile)
	if err != nil {
		return cmdenv.Usagef("--session: %w", err)
	}
	session, err := c.ResumeSession(text)
	if err != nil {
		return fmt.Errorf("--session %s: %w", f.sessionFile, err)
	}
	err = call(ctx, c, append(opts, client.InSession(session))...)
	if token := session.Token(); token != text {
		if saveErr := cmdenv.WriteFile(f.sessionFile, []byte(token+"\n"), sessionFileMode); saveErr != nil {
			return fmt.Errorf("--session: the request was executed, but its token was not saved: %w", saveErr)
		}
	}
	return err
}

const sessionFileMode fs.FileMode = 0o600

// readSessionFile returns the session tokens in a file, concatenated without whitespace. It creates
// the file if it is missing, so that an unusable path fails before the request is sent.
func readSessionFile(path string) (string, error) {
	if path == "" {
		return "", errors.New("the file name is empty")
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, sessionFileMode)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }() // nothing was written
	if info, err := file.Stat(); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file", path)
	}
	b, err := cmdenv.ReadValue(file, path)
	return strings.Join(strings.Fields(string(b)), ""), err
}
