package identity

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"strings"
)

// Ticket holds a node's credentials: its certificate and private key, and the CAs and addresses
// that it needs to renew the certificate. A join token is an encoded Ticket with a short-lived
// certificate.
type Ticket struct {
	KeyPair
	// CACerts holds the trusted CA certificates, in the format of ca.crt.
	CACerts []byte
	// IssuerAddrs are the client addresses of nodes that may be able to renew the certificate.
	IssuerAddrs []string
}

const (
	ticketPrefix = "slj1_"
	// ticketChecksumLen is the size in bytes of the checksum that detects an incomplete copy.
	// maxTicketLen limits the length of an encoded ticket.
	ticketChecksumLen = 4
	maxTicketLen      = 64 << 10
)

// ticketDER is the ASN.1 structure of a ticket. DER gives each ticket exactly one encoding.
type ticketDER struct{ Cert, Key, Authorities, Addrs []byte }

// Encode returns the ticket as a string without white space. The string contains the private key.
func (t Ticket) Encode() string {
	raw, err := asn1.Marshal(ticketDER{Cert: pemToDER(t.Cert), Key: pemToDER(t.Key),
		Authorities: pemToDER(t.CACerts), Addrs: []byte(strings.Join(t.IssuerAddrs, ","))})
	if err != nil {
		panic(err) // encoding byte slices cannot fail
	}
	sum := sha256.Sum256(raw)
	return ticketPrefix + base64.RawURLEncoding.EncodeToString(append(sum[:ticketChecksumLen], raw...))
}

// ParseTicket is the inverse of Ticket.Encode. It ignores surrounding white space.
func ParseTicket(text []byte) (Ticket, error) {
	encoded, ok := strings.CutPrefix(string(bytes.TrimSpace(text[:min(len(text), maxTicketLen+1)])), ticketPrefix)
	if !ok {
		return Ticket{}, errors.New("not a join token: a join token starts with " + ticketPrefix)
	}
	errCorrupt := errors.New("the join token is corrupt or incomplete; copy the whole token again")
	raw, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	if err != nil || len(raw) < ticketChecksumLen || len(text) > maxTicketLen {
		return Ticket{}, errCorrupt
	}
	var form ticketDER
	sum := sha256.Sum256(raw[ticketChecksumLen:])
	if rest, err := asn1.Unmarshal(raw[ticketChecksumLen:], &form); err != nil || len(rest) > 0 ||
		!bytes.Equal(sum[:ticketChecksumLen], raw[:ticketChecksumLen]) {
		return Ticket{}, errCorrupt
	}
	cert, err := x509.ParseCertificate(form.Cert)
	if err != nil {
		return Ticket{}, errCorrupt
	}
	authorities, err := x509.ParseCertificates(form.Authorities)
	if err != nil || len(authorities) == 0 {
		return Ticket{}, errCorrupt
	}
	t := Ticket{KeyPair: KeyPair{Cert: EncodeCertificates(cert), Key: keyPEM(form.Key)},
		CACerts:     EncodeCertificates(authorities...),
		IssuerAddrs: strings.Split(string(form.Addrs), ",")}
	if t.Encode() != ticketPrefix+encoded {
		return Ticket{}, errCorrupt
	}
	return t, nil
}

// pemToDER returns the concatenated contents of all PEM blocks in text.
func pemToDER(text []byte) (ders []byte) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		ders = append(ders, block.Bytes...)
	}
	return ders
}
