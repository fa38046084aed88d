package cmdenv

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/base/textfile"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/oidc"
	"github.com/starling-db/starling/internal/security/secret"
)

// LoginTokenPath returns the path of the saved login token. The file is named after the cluster's
// CA, not an address, because every node of the cluster accepts the token.
func (env *Env) LoginTokenPath() (string, error) {
	if env.CertDir == "" {
		return "", Usagef("passwords and tokens require TLS: " +
			"set --cert-dir to a directory that contains the cluster's ca.crt")
	}
	ca, err := os.ReadFile(filepath.Join(env.CertDir, "ca.crt"))
	if err != nil {
		return "", &UsageError{Err: err}
	}
	dir, err := env.configDir()
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256(ca)
	return filepath.Join(dir, "starling", fmt.Sprintf("login-%x", sum[:8])), nil
}

// HasCertificate reports whether a client certificate is configured. It also returns true for an
// invalid certificate, so that the connection attempt reports what is wrong with it.
func HasCertificate(tlsConfig *tls.Config) bool {
	cert, err := tlsConfig.GetClientCertificate(&tls.CertificateRequestInfo{})
	return err != nil || len(cert.Certificate) > 0
}

// configDir returns the current user's configuration directory.
func (env *Env) configDir() (string, error) {
	if dir := env.Getenv("XDG_CONFIG_HOME"); filepath.IsAbs(dir) {
		return dir, nil
	}
	if dir := cmp.Or(env.Getenv("APPDATA"), env.Getenv("AppData")); runtime.GOOS == "windows" && dir != "" {
		return dir, nil
	}
	if home := env.Getenv("HOME"); home != "" {
		return filepath.Join(home, ".config"), nil
	}
	return "", Usagef("cannot determine where to save the login token: set HOME or XDG_CONFIG_HOME")
}

// TokenAuthOption returns a client option that authenticates with a token. The token comes from
// --token-file or, if tlsConfig has no client certificate, from a saved login. The option is nil if
// there is no token.
func (env *Env) TokenAuthOption(tlsConfig *tls.Config) (client.Option, error) {
	if env.SkipTokenAuth {
		return nil, nil
	}
	path := env.TokenFile
	switch {
	case path != "" && tlsConfig == nil:
		return nil, Usagef("--token-file %s: tokens require TLS; "+
			"set --cert-dir to a directory that contains the cluster's ca.crt", path)
	case path == "" && tlsConfig == nil:
		return nil, nil
	case path == "" && HasCertificate(tlsConfig):
		return nil, nil
	case path == "":
		var err error
		if path, err = env.LoginTokenPath(); err != nil {
			return nil, nil // no home directory, so no saved login
		}
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
	}
	// Later connections share the first read, because the token file may be a pipe.
	if env.token == nil {
		first, err := readToken(path)
		if err != nil {
			return nil, &UsageError{Err: err}
		}
		env.token = &tokenFile{path: path}
		env.token.last.Store(&first)
	}
	token := env.token
	return client.WithToken(func(context.Context) (string, error) { return token.current().Reveal(), nil }), nil
}

// tokenFile is a token that can be replaced while the command runs. It is safe for concurrent use.
type tokenFile struct {
	path string
	last atomic.Pointer[secret.Text]
}

// current returns the file's token, or the last good one if the file is unusable or can be read only once.
func (f *tokenFile) current() secret.Text {
	if info, err := os.Stat(f.path); err == nil && info.Mode().IsRegular() {
		if next, err := readToken(f.path); err == nil {
			f.last.Store(&next)
		}
	}
	return *f.last.Load()
}

func readToken(path string) (secret.Text, error) {
	raw, err := identity.ReadSecret(path)
	if err != nil && containsJWT(path) {
		// Kubernetes mounts a pod's token read-only and with the mode 0644, so the user could not correct that.
		raw, err = os.ReadFile(path)
	}
	if err != nil {
		return secret.Text{}, err
	}
	if raw, err = textfile.Decode(raw); err != nil {
		return secret.Text{}, fmt.Errorf("%s: %w", path, err)
	}
	text := strings.TrimSpace(string(raw))
	if text == "" || strings.ContainsAny(text, " \r\n\t") {
		return secret.Text{}, fmt.Errorf("%s does not contain a token; create one with starling user token", path)
	}
	return secret.New(text), nil
}

func containsJWT(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	text, err := keyfile.ReadToken(path)
	return err == nil && oidc.IsJWT(text)
}
