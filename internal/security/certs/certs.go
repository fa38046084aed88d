// Package certs manages a node's TLS certificates.
//
// A Manager polls a directory, so new certificates take effect without a restart. The node uses the
// certificate in that directory if there is one. Otherwise, if the directory has the CA key, the
// node issues and renews its own certificate in memory. If the directory has neither, the node
// enrolls: it presents a join token to a node that has the CA key and receives a certificate.
package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
)

// File names in the certificate directory.
const (
	CACertFile    = "ca.crt"
	CAKeyFile     = "ca.key"
	NodeCertFile  = "node.crt"
	NodeKeyFile   = "node.key"
	JoinTokenFile = "join.token"
	// KubernetesCertFile and KubernetesKeyFile are the names in a Kubernetes TLS Secret, as
	// cert-manager creates it. They are alternatives to NodeCertFile and NodeKeyFile.
	KubernetesCertFile = "tls.crt"
	KubernetesKeyFile  = "tls.key"
)

const (
	// selfIssuedTTL is the lifetime of a certificate that a node issues to itself. It is renewed
	// after renewAfter, when 30 days remain. starling doctor and the alert rules warn when 14 days
	// remain, so renewal must happen well before then.
	selfIssuedTTL = issuedCertTTL
	renewAfter    = selfIssuedTTL / 3 * 2
	// reloadInterval is how often the directory is checked for changes.
	reloadInterval = 30 * time.Second
)

// Store is the node's storage for named records. Writes are durable when they return.
type Store interface {
	Meta(name string) ([]byte, error)
	SetMeta(name string, value []byte) error
}

// Issuers gives access to the other nodes, which may be able to sign certificates.
type Issuers interface {
	// Addrs returns the client addresses of the known nodes.
	Addrs() []string
	// Dial connects to a node's client port.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Options configure a Manager. All fields but the Booleans are required.
type Options struct {
	// Dir is the certificate directory. Cluster and Node are the names of the cluster and this
	// node.
	Dir, Cluster, Node string
	// Hosts are the node's host names and IP addresses, for clients that verify host names.
	Hosts   []string
	Now     func() time.Time
	Log     *slog.Logger
	Store   Store   // persists the credentials obtained with a join token
	Issuers Issuers // the nodes to ask for a certificate
	// InCluster is true if the node already belongs to the cluster named Cluster, so that the name
	// cannot be a mistake.
	InCluster bool
	// DryRun makes Open validate a join token without redeeming it, and save nothing.
	DryRun bool
}

// Manager holds the node's current certificate and trusted CAs.
type Manager struct {
	opts     Options
	current  atomic.Pointer[certState]
	reloadCh chan struct{} // wakes Run for an immediate reload
}

// certState is the immutable result of loading the directory once.
type certState struct {
	files      certDirContents
	trust      identity.TrustPolicy // verifies the certificates of nodes and clients
	nodeCert   tls.Certificate
	caExpires  time.Time   // earliest expiration among the CAs in nodeCert's chain
	issuedAt   time.Time   // zero unless this node issued its own certificate
	enrollment *enrollment // nil unless another node issued the certificate
}

// needsReissue reports whether a self-issued certificate is due for renewal, or was issued by a fast
// clock, so that other nodes do not accept it yet.
func (s *certState) needsReissue(now time.Time) bool {
	age := now.Sub(s.issuedAt)
	return !s.issuedAt.IsZero() && (age >= renewAfter || age < -identity.MaxClockSkew/2)
}

// certDirContents holds the contents of ca.crt, ca.key, node.crt, node.key and join.token, in that
// order. A missing file is nil.
type certDirContents [5][]byte

// Open loads the certificate directory. With a join token, it retries until another node signs the
// certificate, ctx is done or the token expires.
func Open(ctx context.Context, o Options) (*Manager, error) {
	k := &Manager{opts: o, reloadCh: make(chan struct{}, 1)}
	for lastErr := ""; ; {
		files, err := k.readDir()
		if err != nil {
			return nil, err
		}
		m, err := k.load(ctx, files)
		if err == nil {
			k.current.Store(m)
			return k, nil
		}
		if _, retryable := errors.AsType[*noIssuerError](err); !retryable || !workers.Sleep(ctx, signRetryInterval) {
			return nil, fmt.Errorf("failed to load certificates from %s: %w", o.Dir, err)
		}
		if err.Error() != lastErr {
			lastErr = err.Error()
			o.Log.Warn("waiting for the node certificate", "dir", o.Dir, "error", err)
		}
	}
}

// Run reloads the certificates periodically until ctx is done. After each change, it calls onChange
// to update existing connections. The old certificates stay in use while the new files are invalid.
func (k *Manager) Run(ctx context.Context, onChange func(context.Context)) {
	lastErr := ""
	for workers.SleepOrWake(ctx, reloadInterval, k.reloadCh) {
		changed, err := k.Reload(ctx)
		switch {
		case err != nil && err.Error() != lastErr:
			lastErr = err.Error()
			k.opts.Log.Warn("failed to refresh certificates; continuing with the current ones",
				"dir", k.opts.Dir, "error", err, "expires", k.Expires())
		case err == nil:
			lastErr = ""
		}
		if changed {
			k.opts.Log.Info("loaded new certificates", "dir", k.opts.Dir, "expires", k.Expires())
			onChange(ctx)
		}
	}
}

// TriggerReload makes Run reload immediately. It does not block.
func (k *Manager) TriggerReload() { workers.Notify(k.reloadCh) }

// Reload rereads the directory and renews the node's certificate if it is due. It reports whether
// the certificates changed.
func (k *Manager) Reload(ctx context.Context) (changed bool, err error) {
	old := k.current.Load()
	files, err := k.readDir()
	if err != nil {
		return false, err
	}
	if old.enrollment != nil && files.needsIssuer() {
		return k.reloadEnrolledCert(ctx, old.enrollment, files)
	}
	same := true
	for i := range files {
		same = same && bytes.Equal(files[i], old.files[i])
	}
	if same && !old.needsReissue(k.opts.Now()) {
		return false, nil
	}
	m, err := k.load(ctx, files)
	if err != nil {
		return false, err
	}
	k.current.Store(m)
	return true, nil
}

// reloadEnrolledCert implements Reload for a node whose certificate is issued by another node. It
// renews the certificate if necessary, or redeems a new join token (files[4]).
func (k *Manager) reloadEnrolledCert(
	ctx context.Context, current *enrollment, files certDirContents,
) (changed bool, err error) {
	next, err := k.refreshEnrollment(ctx, current, files[4])
	if next.tokenHash == current.tokenHash && next.Encode() == current.Encode() {
		return false, err
	}
	m, loadErr := k.loadEnrolledCert(files, next)
	if loadErr != nil {
		return false, loadErr
	}
	k.current.Store(m)
	return true, err
}

// Expires returns the expiration time of the node's certificate.
func (k *Manager) Expires() time.Time { return k.current.Load().nodeCert.Leaf.NotAfter }

func (k *Manager) readDir() (files certDirContents, err error) {
	for i, name := range []string{CACertFile, CAKeyFile, NodeCertFile, NodeKeyFile, JoinTokenFile} {
		read := os.ReadFile
		if name == CAKeyFile || name == NodeKeyFile {
			read = identity.ReadSecret
		}
		if files[i], err = read(filepath.Join(k.opts.Dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return files, err
		}
	}
	if files.needsIssuer() && files[4] == nil {
		files[2], files[3], err = readKubernetesKeyPair(k.opts.Dir)
		return files, err
	}
	return files, nil
}

// readKubernetesKeyPair reads tls.crt and tls.key. Both results are nil if tls.crt does not exist.
func readKubernetesKeyPair(dir string) (cert, key []byte, err error) {
	if cert, err = os.ReadFile(filepath.Join(dir, KubernetesCertFile)); errors.Is(err, os.ErrNotExist) {
		return nil, nil, nil
	}
	if err == nil {
		key, err = identity.ReadSecret(filepath.Join(dir, KubernetesKeyFile))
	}
	if err == nil {
		_, err = tls.X509KeyPair(cert, key)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s and %s: %w", KubernetesCertFile, KubernetesKeyFile, err)
	}
	return cert, key, nil
}

// needsIssuer reports whether this node must get its certificate from another node, because the
// directory has no ca.key, node.crt or node.key.
func (f certDirContents) needsIssuer() bool { return f[1] == nil && f[2] == nil && f[3] == nil }

// load builds a certState from the files, issuing or requesting a certificate if necessary.
func (k *Manager) load(ctx context.Context, files certDirContents) (*certState, error) {
	authorityCert, authorityKey, cert, key := files[0], files[1], files[2], files[3]
	if files.needsIssuer() {
		if h, err := k.loadOrEnroll(ctx, files[4]); h != nil || err != nil {
			if err != nil {
				return nil, err
			}
			return k.loadEnrolledCert(files, h)
		}
	}
	if authorityCert == nil {
		return nil, fmt.Errorf("%s is missing; create a certificate directory with starling cert init", CACertFile)
	}
	trust, err := k.parseTrustPolicy(authorityCert)
	if err != nil {
		return nil, err
	}
	issuedAt := time.Time{}
	switch {
	case (cert == nil) != (key == nil):
		return nil, fmt.Errorf("%s and %s are required together, but one of them is missing", NodeCertFile, NodeKeyFile)
	case cert == nil && authorityKey == nil:
		return nil, fmt.Errorf(
			"no node certificate: provide either %s and %s, or %s so that the node can sign its own certificate, or %s so that it can request one",
			NodeCertFile, NodeKeyFile, CAKeyFile, JoinTokenFile)
	case cert == nil:
		authority, err := identity.LoadAuthority(authorityCert, authorityKey)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", CAKeyFile, err)
		}
		issuedAt = k.opts.Now()
		pair, err := authority.Issue(identity.Name{Cluster: k.opts.Cluster, Kind: identity.Node,
			Name: k.opts.Node}, k.opts.Hosts, issuedAt, selfIssuedTTL)
		if err != nil {
			return nil, err
		}
		cert, key = pair.Cert, pair.Key
	}
	m, err := k.newCertState(trust, identity.KeyPair{Cert: cert, Key: key})
	if err != nil {
		return nil, err
	}
	m.files, m.issuedAt = files, issuedAt
	return m, k.saveEnrollment(nil)
}

// loadEnrolledCert builds a certState from credentials that another node issued (an enrollment) and
// persists the enrollment.
func (k *Manager) loadEnrolledCert(files certDirContents, h *enrollment) (*certState, error) {
	trust, err := k.parseTrustPolicy(h.CACerts)
	if err != nil {
		return nil, err
	}
	m, err := k.newCertState(trust, h.KeyPair)
	if err != nil {
		return nil, err
	}
	m.files, m.enrollment = files, h
	return m, k.saveEnrollment(h)
}

// newCertState parses a key pair and verifies that other nodes will accept it.
func (k *Manager) newCertState(trust identity.TrustPolicy, pair identity.KeyPair) (m *certState, err error) {
	m = &certState{trust: trust}
	if m.nodeCert, err = tls.X509KeyPair(pair.Cert, pair.Key); err != nil {
		return nil, fmt.Errorf("%s and %s: %w", NodeCertFile, NodeKeyFile, err)
	}
	if err := k.verifyOwnCert(m); err != nil {
		return nil, err
	}
	m.caExpires, err = chainExpiry(m.nodeCert.Certificate, trust)
	return m, err
}

// parseTrustPolicy returns a policy that trusts the given PEM-encoded CA certificates.
func (k *Manager) parseTrustPolicy(authorities []byte) (identity.TrustPolicy, error) {
	roots, err := identity.ParseCertificates(authorities)
	if err != nil {
		return identity.TrustPolicy{}, fmt.Errorf("%s: %w", CACertFile, err)
	}
	if err := k.checkClusterName(identity.ClusterName(roots)); err != nil {
		return identity.TrustPolicy{}, err
	}
	t := identity.TrustPolicy{Roots: x509.NewCertPool(), Cluster: k.opts.Cluster, Now: k.opts.Now}
	for _, root := range roots {
		t.Roots.AddCert(root)
	}
	return t, nil
}

// checkClusterName compares the configured cluster name with the one in the CA certificates, if any.
// Clients expect the latter, and the node cannot change the name once it has joined a cluster.
func (k *Manager) checkClusterName(caCluster string) error {
	switch {
	case caCluster == "" || caCluster == k.opts.Cluster:
	case k.opts.InCluster:
		k.opts.Log.Warn("clients that use this CA will reject the node, because the CA was created for another cluster; "+
			"create one with starling cert init --cluster "+k.opts.Cluster, "dir", k.opts.Dir, "ca_cluster", caCluster)
	default:
		return fmt.Errorf("%s was created for cluster %q, but this node is configured for %q; "+
			"start the node with --cluster %s, or use other certificates", CACertFile, caCluster, k.opts.Cluster, caCluster)
	}
	return nil
}

// verifyOwnCert applies the checks that other nodes will apply to this node's certificate.
func (k *Manager) verifyOwnCert(m *certState) error {
	presented, err := parseChain(m.nodeCert.Certificate)
	if err != nil {
		return err
	}
	holder, err := m.trust.Verify(presented, identity.Node)
	if err == nil && !holder.MatchesNode(k.opts.Node) {
		err = fmt.Errorf("the certificate was issued to node %q", holder.Name)
	}
	if err != nil {
		return fmt.Errorf("other nodes would reject node %s: %w", k.opts.Node, err)
	}
	return nil
}

func parseChain(chain [][]byte) (all []*x509.Certificate, err error) {
	for _, der := range chain {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		all = append(all, cert)
	}
	return all, nil
}

// PeerTLS returns the mutual TLS layer for connections between nodes. Both sides must present a
// node certificate of this cluster. If optional is true, plaintext is allowed too.
func (k *Manager) PeerTLS(optional bool) *tlsconn.Layer {
	client := identity.ClientTLSConfig(func() identity.TrustPolicy { return k.current.Load().trust })
	client.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &k.current.Load().nodeCert, nil
	}
	return &tlsconn.Layer{AllowPlaintext: optional, Server: k.serverConfig(tls.RequireAnyClientCert, identity.Node),
		Client: client}
}

// ClientTLS returns the TLS layer for a client-facing port, with protocol as its ALPN name. The
// layer accepts user certificates and the kinds of certificate listed in others. Plaintext
// connections are accepted too, so that their calls can be rejected with an explanation.
func (k *Manager) ClientTLS(protocol string, others ...identity.Kind) *tlsconn.Layer {
	server := k.serverConfig(tls.RequestClientCert, append([]identity.Kind{identity.User}, others...)...)
	server.NextProtos = []string{protocol}
	return &tlsconn.Layer{AllowPlaintext: true, Server: server}
}

// serverConfig returns a TLS server configuration that always presents the node's current
// certificate. A client certificate must be trusted and be of one of the given kinds.
func (k *Manager) serverConfig(auth tls.ClientAuthType, kinds ...identity.Kind) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ClientAuth: auth, SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &k.current.Load().nodeCert, nil },
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 && auth == tls.RequestClientCert {
				return nil
			}
			_, err := k.current.Load().trust.Verify(s.PeerCertificates, kinds...)
			return err
		},
	}
}
