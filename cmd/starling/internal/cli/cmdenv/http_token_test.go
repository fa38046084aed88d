package cmdenv

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestHTTPClientUsesCurrentToken(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Header.Get("Authorization")) // the client reports a failure
	}))
	defer server.Close()
	env := &Env{TokenFile: filepath.Join(t.TempDir(), "token")}
	write := func(text string) {
		if err := os.WriteFile(env.TokenFile, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("first")
	if _, err := env.TokenAuthOption(new(tls.Config)); err != nil {
		t.Fatal(err)
	}
	web, err := env.NewHTTPClient(time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"second", ""} { // a file is empty while it is being rewritten
		write(text)
		_, got, err := web.fetch(t.Context(), server.Listener.Addr().String(), "/", 100)
		if string(got) != "Bearer second" || err != nil {
			t.Errorf("with %q in the file: sent %q, %v; want the second token", text, got, err)
		}
	}
}
