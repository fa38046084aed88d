package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/starling-db/starling/internal/base/textfile"
)

// fileSource loads credentials from a file in the format of ~/.aws/credentials.
type fileSource struct {
	path, profile string
	client        *http.Client
	everLoaded    bool // the file has been parsed before; guarded by credentialCache.loadLock
}

func newFileSource(o Options, client *http.Client) *fileSource {
	return &fileSource{path: o.CredentialsFile, profile: cmp.Or(o.getenv("AWS_PROFILE"), "default"), client: client}
}

func (s *fileSource) name() string { return s.path }

func (s *fileSource) load(ctx context.Context) (credentials.Value, error) {
	text, err := os.ReadFile(s.path)
	if err != nil {
		return credentials.Value{}, err
	}
	keys, err := parseProfile(text, s.profile)
	switch {
	case err != nil && s.everLoaded: // the file may be in the middle of a rewrite
		return credentials.Value{}, classifiedError{err, failureMaybeTransient}
	case err != nil:
		return credentials.Value{}, err
	}
	switch s.everLoaded = true; {
	case keys["aws_access_key_id"] != "":
		return temporaryCredentials{
			AccessKeyID: keys["aws_access_key_id"], SecretAccessKey: keys["aws_secret_access_key"],
			Token: cmp.Or(keys["aws_session_token"], keys["aws_security_token"]),
		}.value(nil)
	case keys["sso_role_name"] != "":
		sso := credentials.FileAWSCredentials{Filename: s.path, Profile: s.profile}
		return sso.RetrieveWithCredContext(&credentials.CredContext{Client: s.client, Context: ctx})
	}
	return runCredentialProcess(ctx, keys["credential_process"])
}

// fileVersion returns a file's modification time and size as a string, so that callers can detect a
// rewrite. It returns "" for a missing or non-regular file. A pipe can be read only once, so it
// must never appear to have changed.
func fileVersion(file string) string {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return fmt.Sprint(info.ModTime().UnixNano(), info.Size())
}

// parseProfile returns the settings of one profile in an AWS credentials file. It fails if the
// profile specifies no credentials.
func parseProfile(raw []byte, profile string) (map[string]string, error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, err
	}
	sections, err := parseSections(string(text))
	if err != nil {
		return nil, err
	}
	keys := sections[profile]
	if keys == nil {
		keys = sections["profile "+profile]
	}
	if keys == nil {
		return nil, fmt.Errorf("the profile %q does not exist", profile)
	}
	for name, value := range keys {
		if name != "credential_process" { // splitCommand interprets its quotes and comments
			keys[name] = plainValue(value)
		}
	}
	hasID, hasSecret := keys["aws_access_key_id"] != "", keys["aws_secret_access_key"] != ""
	if hasID != hasSecret || !hasID && keys["credential_process"] == "" && keys["sso_role_name"] == "" {
		return nil, fmt.Errorf(
			"the profile %q must set aws_access_key_id and aws_secret_access_key, or credential_process", profile)
	}
	return keys, nil
}

// commandArgs returns the program and arguments of a credential_process setting. Quotes around the
// whole setting may enclose either a program's path or a command line; the AWS SDKs differ.
func commandArgs(command string) ([]string, error) {
	args, err := splitCommand(command)
	if len(args) != 1 {
		return args, err
	}
	if _, err := exec.LookPath(args[0]); err != nil {
		return splitCommand(args[0])
	}
	return args, nil
}

// runCredentialProcess runs a credential_process command. Errors omit the command's arguments and
// output, which may contain secrets.
func runCredentialProcess(ctx context.Context, command string) (credentials.Value, error) {
	args, err := commandArgs(command)
	if err != nil {
		return credentials.Value{}, err
	}
	if len(args) == 0 {
		return credentials.Value{}, errors.New("credential_process is empty")
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	// Limit the wait for output after the command exits. A child process may have inherited the
	// output pipe and still hold it open.
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return credentials.Value{}, fmt.Errorf("credential_process %s failed: %w", args[0], err)
	}
	value, err := decodeCredentials(out)
	if err != nil {
		err = fmt.Errorf("credential_process %s: %w", args[0], err)
	}
	return value, err
}

func decodeCredentials(document []byte) (credentials.Value, error) {
	var t temporaryCredentials
	err := json.Unmarshal(document, &t)
	return t.value(err)
}
