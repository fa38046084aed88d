package node

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// On the client port, a node certificate authorizes only its own renewal. No other caller can have
// a certificate signed.
func TestSignRenewsOnlyNodeCertificates(t *testing.T) {
	t.Parallel()
	dir, now := t.TempDir(), time.Now()
	ca, err := identity.NewAuthority("starling", now)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{certs.CACertFile: ca.Cert, certs.CAKeyFile: ca.Key} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		t.Fatal(err)
	}
	n := startWithPublicClients(t, func(c *config.Config) { c.Cluster, c.Certs = "starling", dir })
	<-n.Ready()
	_, public, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name                    string
		holder                  identity.Name // zero for no certificate
		wantSignErr, wantGetErr string        // expected error substrings; empty for success
	}{
		{"a node", identity.Name{Cluster: "starling", Kind: identity.Node, Name: "n4"}, "", "requires a user certificate"},
		{"all nodes", identity.Name{Cluster: "starling", Kind: identity.Node, Name: identity.WildcardName},
			"only a certificate that names one specific node", "requires a user certificate"},
		{"a user", identity.Name{Cluster: "starling", Kind: identity.User, Name: "admin"}, "certificate renewal requires a valid node certificate", ""},
		{"nobody", identity.Name{}, "certificate renewal requires a valid node certificate", "requires a user certificate"},
	} {
		tlsConfig := &tls.Config{InsecureSkipVerify: true}
		if !c.holder.IsZero() {
			pair, err := authority.Issue(c.holder, nil, now, time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
			if err != nil {
				t.Fatal(err)
			}
			tlsConfig.Certificates = []tls.Certificate{cert}
		}
		conn, err := grpc.NewClient(n.Addrs().Client, grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)))
		if err != nil {
			t.Fatal(err)
		}
		reply, err := pb.NewClusterClient(conn).Sign(t.Context(), &pb.SignRequest{PublicKey: public})
		if (err == nil) != (c.wantSignErr == "") || err != nil && !strings.Contains(err.Error(), c.wantSignErr) {
			t.Errorf("%s signs: %v", c.name, err)
		}
		if err == nil {
			got, err := identity.ParseCertificates(reply.GetCertificate())
			if err != nil {
				t.Fatal(err)
			}
			if holder, err := identity.FromCertificate(got[0]); err != nil || holder != c.holder {
				t.Errorf("%s gets the certificate of %v, %v", c.name, holder, err)
			}
		}
		_, err = pb.NewKVClient(conn).Get(t.Context(), &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: []byte("a")}})
		if (err == nil) != (c.wantGetErr == "") || err != nil && !strings.Contains(err.Error(), c.wantGetErr) {
			t.Errorf("%s reads: %v", c.name, err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
}
