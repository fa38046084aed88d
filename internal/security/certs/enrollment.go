package certs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/textfile"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// This file implements enrollment: a node that has neither its own certificate nor the CA key gets
// a certificate from an issuer, which is a node that has the key. The enrolling node authenticates
// first with the short-lived certificate in its join token, and later with the certificate that it
// was issued. It contacts an issuer on every reload, so it learns of new CAs as soon as the issuer
// loads them.

const (
	// issuedCertTTL is the lifetime of a certificate that one node issues to another. Renewal
	// starts after two thirds of the lifetime, so the issuers may be unavailable for the last
	// third.
	issuedCertTTL = 90 * 24 * time.Hour
	// MaxJoinTokenTTL is the maximum lifetime of a join token, and thus of the certificate inside it.
	// The signing node uses this short lifetime to distinguish a join token's certificate from a
	// regular one. The difference matters if the requester has the name of a removed node: it may
	// enroll with a join token, but may not renew a regular certificate.
	MaxJoinTokenTTL = 7 * 24 * time.Hour
	// signTimeout limits the signing exchange with one issuer.
	signTimeout = 5 * time.Second
	// signRetryInterval is the delay between attempts of a node that has no certificate yet.
	signRetryInterval = time.Second
	// TicketMetaKey is the storage metadata key of the node's issued credentials (an
	// identity.Ticket). The ticket is not stored in the certificate directory, which may be
	// read-only.
	TicketMetaKey = "certs/ticket"
)

// enrollment holds the credentials that a node obtained with a join token.
type enrollment struct {
	identity.Ticket        // the node's certificate and key, trusted CAs and issuer addresses
	tokenHash       string // hash of the redeemed join token
}

func hashToken(token []byte) string {
	sum := sha256.Sum256(token)
	return hex.EncodeToString(sum[:])
}

// noIssuerError means that no node signed a certificate. A retry may succeed.
type noIssuerError struct{ reasons []string }

// Error lists the failure for each node.
func (e *noIssuerError) Error() string {
	return "failed to obtain a signed certificate from a node that holds ca.key: " + strings.Join(e.reasons, "; ")
}

// loadOrEnroll returns the credentials that this node stored when it enrolled, or exchanges the
// join token for new ones. It returns nil if there are no stored credentials and no token.
func (k *Manager) loadOrEnroll(ctx context.Context, token []byte) (*enrollment, error) {
	raw, err := k.opts.Store.Meta(TicketMetaKey)
	if err != nil {
		return nil, fmt.Errorf("failed to read the node certificate: %w", err)
	}
	if raw != nil {
		text, sum, _ := strings.Cut(string(raw), "\n")
		// Try an unredeemed join token first, because an operator may have supplied it to replace a
		// certificate that other nodes reject.
		if token != nil && hashToken(token) != sum {
			if next, err := k.redeemJoinToken(ctx, token); err == nil {
				return next, nil
			}
		}
		ticket, err := identity.ParseTicket([]byte(text))
		if err == nil {
			err = k.validateTicket(ticket)
		}
		if err == nil {
			return &enrollment{ticket, sum}, nil
		}
		if token == nil || hashToken(token) == sum {
			return nil, fmt.Errorf("cannot use the credentials obtained with the join token: %w", err)
		}
	}
	if token == nil {
		return nil, nil
	}
	return k.redeemJoinToken(ctx, token)
}

// redeemJoinToken exchanges a join token for a certificate.
func (k *Manager) redeemJoinToken(ctx context.Context, token []byte) (*enrollment, error) {
	// Check the token file's permissions here, because they matter only until the token is
	// redeemed.
	if _, err := identity.ReadSecret(filepath.Join(k.opts.Dir, JoinTokenFile)); err != nil {
		return nil, err
	}
	text, err := textfile.Decode(token)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", JoinTokenFile, err)
	}
	ticket, err := identity.ParseTicket(text)
	if err == nil {
		err = k.validateTicket(ticket)
	}
	if err == nil && !k.opts.DryRun {
		ticket, err = k.renewTicket(ctx, ticket)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", JoinTokenFile, err)
	}
	return &enrollment{ticket, hashToken(token)}, nil
}

// outdatedCAError means that the CA that signed the node's certificate has been replaced. The new
// CA does not renew such a certificate. If it did, rotating the CA would not lock out the holder of
// a stolen certificate.
type outdatedCAError struct{ remedy string }

// Error describes the problem and tells the operator how to get a new join token.
func (e *outdatedCAError) Error() string {
	return "the cluster's CA was rotated, but this node's certificate is from the old CA; " + e.remedy +
		" and save it as " + JoinTokenFile
}

// refreshEnrollment renews the node's issued certificate if it is due. A join token that has not
// been redeemed yet is tried first, because an operator may have supplied it to replace a
// certificate that other nodes reject.
func (k *Manager) refreshEnrollment(ctx context.Context, current *enrollment, token []byte) (*enrollment, error) {
	var redeemErr error
	if token != nil && hashToken(token) != current.tokenHash {
		next, err := k.redeemJoinToken(ctx, token)
		if err == nil {
			return next, nil
		}
		redeemErr = err
	}
	ticket, err := k.renewTicket(ctx, current.Ticket)
	if err == nil {
		err = redeemErr
	}
	return &enrollment{ticket, current.tokenHash}, err
}

// saveEnrollment persists the credentials that this node obtained with a join token, or deletes
// them if h is nil. A node deletes them after switching to certificate files. Otherwise, it would
// revert to the old credentials whenever its certificate directory was briefly empty.
func (k *Manager) saveEnrollment(h *enrollment) error {
	var text []byte
	if h != nil {
		text = []byte(h.Encode() + "\n" + h.tokenHash)
	}
	stored, err := k.opts.Store.Meta(TicketMetaKey)
	if err == nil && !bytes.Equal(stored, text) && !k.opts.DryRun {
		err = k.opts.Store.SetMeta(TicketMetaKey, text)
	}
	if err != nil {
		return fmt.Errorf("failed to save the node certificate: %w", err)
	}
	return nil
}

// validateTicket returns an error if the certificate in t is for another cluster or node, or is not
// currently valid.
func (k *Manager) validateTicket(t identity.Ticket) error {
	presented, err := identity.ParseCertificates(t.Cert)
	if err != nil {
		return err
	}
	name, err := identity.FromCertificate(presented[0])
	now, remedy := k.opts.Now(), k.newJoinTokenAdvice()
	switch {
	case err != nil:
		return err
	case name.Cluster != k.opts.Cluster:
		return fmt.Errorf("the certificate was issued for cluster %q, but this node belongs to %q (--cluster); %s",
			name.Cluster, k.opts.Cluster, remedy)
	case !name.MatchesNode(k.opts.Node):
		return fmt.Errorf("the certificate was issued for %s %q, but this node is %q (--name); %s", name.Kind,
			name.Name, k.opts.Node, remedy)
	case now.After(presented[0].NotAfter):
		return fmt.Errorf("the certificate expired at %s (current time: %s); %s",
			formatTime(presented[0].NotAfter), formatTime(now), remedy)
	case now.Before(presented[0].NotBefore):
		return fmt.Errorf("the certificate is not valid until %s (current time: %s); check the clocks of both machines",
			formatTime(presented[0].NotBefore), formatTime(now))
	}
	return nil
}

func (k *Manager) newJoinTokenAdvice() string {
	return "create a new join token with starling cert token --name " + k.opts.Node
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// renewTicket renews the certificate in t, trying each known node until one with the CA key
// answers. It returns t unchanged if no renewal is due or no node answers.
func (k *Manager) renewTicket(ctx context.Context, t identity.Ticket) (identity.Ticket, error) {
	failure, numOtherCA := &noIssuerError{}, 0
	var outdatedErr error
	tried := map[string]bool{}
	for _, addr := range slices.Concat(t.IssuerAddrs, k.opts.Issuers.Addrs()) {
		if addr == "" || tried[addr] {
			continue
		}
		tried[addr] = true
		next, err := k.renewTicketFrom(ctx, addr, t)
		if err == nil {
			return next, nil
		}
		if _, outdated := errors.AsType[*outdatedCAError](err); outdated {
			outdatedErr = err // another node may still have the old CA's key
			continue
		}
		failure.reasons = append(failure.reasons, err.Error())
		if errors.Is(err, identity.ErrUnknownCA) {
			numOtherCA++
		}
	}
	if outdatedErr != nil {
		return t, outdatedErr
	}
	if numOtherCA > 0 && numOtherCA == len(failure.reasons) {
		return t, fmt.Errorf("the cluster now uses a different CA; %s (%s)", k.newJoinTokenAdvice(), failure.reasons[0])
	}
	return t, failure
}

// renewTicketFrom asks the node at addr to renew the certificate in t. It returns t unchanged if no
// renewal is due and the trusted CAs have not changed.
func (k *Manager) renewTicketFrom(ctx context.Context, addr string, t identity.Ticket) (identity.Ticket, error) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	raw, layer, err := k.dial(ctx, addr, t)
	if err != nil {
		return t, err
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(layer.Credentials()),
		grpc.WithNoProxy(),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			defer func() { raw = nil }()
			if raw == nil {
				return nil, errors.New("the remote node closed the connection; see its log for the reason")
			}
			return raw, nil
		}))
	if err != nil {
		return t, errors.Join(err, raw.Close())
	}
	defer func() { _ = conn.Close() }() // fails only if already closed
	cluster := pb.NewClusterClient(conn)
	reply, err := cluster.Sign(ctx, &pb.SignRequest{})
	next := t
	if err == nil && !reply.GetOutdated() && (reply.GetRenew() || !bytes.Equal(reply.GetAuthorities(), t.CACerts)) {
		var public []byte
		if next.Key, public, err = identity.NewKey(); err != nil {
			return t, err
		}
		reply, err = cluster.Sign(ctx, &pb.SignRequest{PublicKey: public})
		next.Cert, next.CACerts = reply.GetCertificate(), reply.GetAuthorities()
	}
	switch {
	case err != nil:
		return t, fmt.Errorf("%s: %s", addr, status.Convert(err).Message())
	case reply.GetOutdated():
		return t, &outdatedCAError{k.newJoinTokenAdvice()}
	}
	if err := k.verifyIssued(next, t.CACerts); err != nil {
		return t, fmt.Errorf("%s: %w", addr, err)
	}
	return next, nil
}

// verifyIssued checks that an already trusted CA signed the new certificate. This proves that the
// issuer holds the CA key. A node without that key therefore cannot make this node trust new CAs.
//
// An enrolled node asks an issuer for the trusted CAs on every reload, so that during a CA rotation it
// trusts the new CA before other nodes use it. It accepts a changed list only with a certificate that
// passes this check.
func (k *Manager) verifyIssued(next identity.Ticket, trustedCAs []byte) error {
	trust, err := k.parseTrustPolicy(trustedCAs)
	if err != nil {
		return err
	}
	presented, err := identity.ParseCertificates(next.Cert)
	if err == nil {
		_, err = trust.Verify(presented, identity.Node)
	}
	if err != nil {
		return fmt.Errorf("the newly signed certificate is not trusted: %w", err)
	}
	return nil
}

// dial opens a mutual TLS connection that presents the certificate in t and trusts the CAs in t.
func (k *Manager) dial(ctx context.Context, addr string, t identity.Ticket) (net.Conn, *tlsconn.Layer, error) {
	cert, err := tls.X509KeyPair(t.Cert, t.Key)
	if err != nil {
		return nil, nil, err
	}
	trust, err := k.parseTrustPolicy(t.CACerts)
	if err != nil {
		return nil, nil, err
	}
	config := identity.ClientTLSConfig(func() identity.TrustPolicy { return trust })
	config.Certificates, config.NextProtos = []tls.Certificate{cert}, []string{"h2"}
	layer := &tlsconn.Layer{Client: config}
	conn, err := layer.Dial(ctx, addr, k.opts.Issuers.Dial)
	return conn, layer, err
}

// ErrNoCAKey is returned by Sign if this node does not have the CA key.
var ErrNoCAKey = errors.New("this node does not have " + CAKeyFile)

// Sign serves a signing request from a node that presented a certificate. The reply lists the
// trusted CAs and reports whether renewal is due. If the request includes a public key, the reply
// also contains a new certificate for that key.
func (k *Manager) Sign(presented *x509.Certificate, publicKey []byte) (*pb.SignResponse, error) {
	files := k.current.Load().files
	authorityCert, authorityKey := files[0], files[1]
	if authorityKey == nil {
		return nil, ErrNoCAKey
	}
	authority, err := identity.LoadAuthority(authorityCert, authorityKey)
	if err != nil {
		return nil, err
	}
	trustedCAs, err := identity.ParseCertificates(authorityCert)
	if err != nil {
		return nil, err
	}
	now := k.opts.Now()
	reply := &pb.SignResponse{Authorities: identity.EncodeCertificates(trustedCAs...),
		Renew: authority.ShouldRenew(presented, now, issuedCertTTL), Outdated: !authority.HasSigned(presented)}
	if len(publicKey) > 0 {
		reply.Certificate, err = authority.Renew(presented, publicKey, now, issuedCertTTL)
	}
	return reply, err
}
