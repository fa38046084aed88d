package store

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// This file implements the role-based credential sources. minio-go's IAM provider is not used: it
// picks a source by itself, falls back to instance metadata and ignores AWS_EC2_METADATA_DISABLED.

// maxCredentialsResponseBytes is the maximum number of bytes read from a credential service's
// response.
const maxCredentialsResponseBytes = 1 << 20

// roleEnvironment holds the settings for the credential sources that obtain temporary credentials
// for an IAM role: web identity, container and instance.
type roleEnvironment struct {
	Options
	endpoint  *url.URL // endpoint of the S3 store
	region    string
	transport *http.Transport
}

// credentialsClient returns a client that does not follow redirects, which would forward tokens.
// Its requests are rare, so it keeps no connections open.
func credentialsClient(transport *http.Transport) *http.Client {
	transport = transport.Clone()
	transport.DisableKeepAlives = true
	return &http.Client{
		Transport:     &stallDetectingTransport{next: transport},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// clientWithoutProxy returns a client that bypasses any HTTP proxy, because a proxy cannot reach
// the credential services on this machine.
func (e roleEnvironment) clientWithoutProxy() *http.Client {
	direct := e.transport.Clone()
	direct.Proxy = nil
	return credentialsClient(direct)
}

// serviceURL parses the address of a credential service. variable names the environment variable
// that supplied the address, for error messages.
func serviceURL(variable, address string) (*url.URL, error) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil, fmt.Errorf("%s must be an http:// or https:// URL without a user name", variable)
	}
	return u, nil
}

// stsEndpoint returns the address of STS. It defaults to Amazon's STS only if the store is Amazon
// S3, so that a token meant for another store is never sent there.
func (e roleEnvironment) stsEndpoint() (*url.URL, error) {
	const variable = "AWS_ENDPOINT_URL_STS"
	if address := e.getenv(variable); address != "" {
		return serviceURL(variable, address)
	}
	for _, domain := range []string{".amazonaws.com", ".amazonaws.com.cn"} {
		if strings.HasSuffix(e.endpoint.Hostname(), domain) {
			host := "sts"
			if region := cmp.Or(e.getenv("AWS_REGION"), e.getenv("AWS_DEFAULT_REGION"), e.region); region != "" {
				host += "." + region
			}
			return serviceURL(variable, "https://"+host+domain)
		}
	}
	return nil, errors.New(variable + " must be set for a store other than Amazon S3")
}

// webIdentitySource sends the identity token in tokenFile to the AWS Security Token Service (STS),
// and receives temporary credentials for an IAM role.
type webIdentitySource struct {
	env             roleEnvironment
	client          *http.Client
	sts             *url.URL
	tokenFile, role string
}

func newWebIdentitySource(e roleEnvironment) (credentialSource, error) {
	tokenFile, role := e.getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), e.getenv("AWS_ROLE_ARN")
	if tokenFile == "" || role == "" {
		return nil, errors.New("AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN must be set")
	}
	sts, err := e.stsEndpoint()
	if err != nil {
		return nil, err
	}
	return &webIdentitySource{
		env: e, client: credentialsClient(e.transport), sts: sts, tokenFile: tokenFile, role: role,
	}, nil
}

func (s *webIdentitySource) name() string { return "STS at " + s.sts.Host }

func (s *webIdentitySource) load(ctx context.Context) (credentials.Value, error) {
	token, err := keyfile.ReadToken(s.tokenFile) // the container platform rotates the token
	if err != nil {
		return credentials.Value{}, err
	}
	form := url.Values{
		"Action": {"AssumeRoleWithWebIdentity"}, "Version": {credentials.STSVersion}, "RoleArn": {s.role},
		"RoleSessionName": {cmp.Or(s.env.getenv("AWS_ROLE_SESSION_NAME"), "starling")}, "WebIdentityToken": {token},
	}
	body, err := callCredentialService(ctx, s.client, http.MethodPost, s.sts, form.Encode(), "Content-Type",
		"application/x-www-form-urlencoded")
	if err != nil {
		return credentials.Value{}, err
	}
	var response struct {
		Credentials temporaryCredentials `xml:"AssumeRoleWithWebIdentityResult>Credentials"`
	}
	err = xml.Unmarshal(body, &response)
	return response.Credentials.value(err)
}

// containerHosts are the addresses of the ECS agent and the EKS Pod Identity agent.
var containerHosts = []string{"169.254.170.2", "169.254.170.23", "fd00:ec2::23"}

// containerEndpoint returns the address of the container credentials. Like the AWS SDKs, it allows
// plain HTTP only for agents on this machine.
func (e roleEnvironment) containerEndpoint() (*url.URL, error) {
	const relative, full = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"
	if path := e.getenv(relative); path != "" {
		return serviceURL(relative, "http://"+containerHosts[0]+"/"+strings.TrimPrefix(path, "/"))
	}
	if e.getenv(full) == "" {
		return nil, errors.New(relative + " or " + full + " must be set")
	}
	u, err := serviceURL(full, e.getenv(full))
	if err != nil {
		return nil, err
	}
	ip, _ := netip.ParseAddr(u.Hostname()) // a host name yields the zero address
	if u.Scheme == "http" && u.Hostname() != "localhost" && !ip.IsLoopback() &&
		!slices.Contains(containerHosts, ip.String()) {
		return nil, errors.New(full + " must use https:// unless its host is a loopback address or the container agent")
	}
	return u, nil
}

// containerSource gets credentials from the ECS agent or the EKS Pod Identity agent.
type containerSource struct {
	env      roleEnvironment
	client   *http.Client
	endpoint *url.URL
}

func newContainerSource(e roleEnvironment) (credentialSource, error) {
	endpoint, err := e.containerEndpoint()
	if err != nil {
		return nil, err
	}
	return &containerSource{env: e, client: e.clientWithoutProxy(), endpoint: endpoint}, nil
}

func (s *containerSource) name() string { return "the container agent at " + s.endpoint.Host }

func (s *containerSource) load(ctx context.Context) (_ credentials.Value, err error) {
	token := s.env.getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN")
	if file := s.env.getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); file != "" {
		if token, err = keyfile.ReadToken(file); err != nil {
			return credentials.Value{}, err
		}
	}
	body, err := callCredentialService(ctx, s.client, http.MethodGet, s.endpoint, "", "Authorization", token)
	if err != nil {
		return credentials.Value{}, err
	}
	return decodeCredentials(body)
}

// instanceEndpoint returns the address of the instance metadata service.
func (e roleEnvironment) instanceEndpoint() (*url.URL, error) {
	if strings.EqualFold(e.getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		return nil, errors.New("instance metadata is disabled by AWS_EC2_METADATA_DISABLED")
	}
	address := credentials.DefaultIAMRoleEndpoint
	if strings.EqualFold(e.getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"), "IPv6") {
		address = "http://[fd00:ec2::254]"
	}
	const variable = "AWS_EC2_METADATA_SERVICE_ENDPOINT"
	return serviceURL(variable, cmp.Or(e.getenv(variable), address))
}

// instanceSource gets credentials from the EC2 instance metadata service (IMDS). It uses IMDSv2 and
// does not fall back to IMDSv1.
type instanceSource struct {
	client   *http.Client
	endpoint *url.URL
}

func newInstanceSource(e roleEnvironment) (credentialSource, error) {
	endpoint, err := e.instanceEndpoint()
	if err != nil {
		return nil, err
	}
	return &instanceSource{client: e.clientWithoutProxy(), endpoint: endpoint}, nil
}

func (s *instanceSource) name() string { return "instance metadata at " + s.endpoint.Host }

func (s *instanceSource) load(ctx context.Context) (credentials.Value, error) {
	token, err := callCredentialService(ctx, s.client, http.MethodPut, s.endpoint.JoinPath(credentials.TokenPath), "",
		credentials.TokenRequestTTLHeader, "300")
	if err != nil {
		return credentials.Value{}, err
	}
	roles := s.endpoint.JoinPath(credentials.DefaultIAMSecurityCredsPath)
	role, err := callCredentialService(ctx, s.client, http.MethodGet,
		roles, "", credentials.TokenRequestHeader, string(token))
	if err != nil {
		return credentials.Value{}, fmt.Errorf("cannot determine the role of the instance: %w", err)
	}
	body, err := callCredentialService(ctx, s.client, http.MethodGet,
		roles.JoinPath(strings.TrimSpace(string(role))), "",
		credentials.TokenRequestHeader, string(token))
	if err != nil {
		return credentials.Value{}, err
	}
	return decodeCredentials(body)
}

// stsErrorCodePattern extracts the error code from an XML error response of the AWS Security Token
// Service. Only the code is reported, because the message can quote the secret identity token.
var stsErrorCodePattern = regexp.MustCompile(`<Code>([A-Za-z]{1,64})</Code>`)

// callCredentialService sends a request with at most one header to a credential service, and
// returns the response.
func callCredentialService(
	ctx context.Context, client *http.Client, method string, u *url.URL, body, header, value string,
) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, u.String(), strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if value != "" {
		req.Header.Set(header, value)
	}
	resp, err := client.Do(req)
	if err != nil {
		// Unwrap the *url.Error, because its text includes the URL, whose path may be a secret.
		return nil, classifiedError{errors.Unwrap(err), classifyError(err)}
	}
	defer func() { _ = resp.Body.Close() }() // a close error cannot affect the data already read
	response, err := io.ReadAll(io.LimitReader(resp.Body, maxCredentialsResponseBytes))
	if err != nil {
		return nil, classifiedError{err, failureTransient}
	}
	if resp.StatusCode == http.StatusOK {
		return response, nil
	}
	kind, reason := classifyStatus(resp.StatusCode), http.StatusText(resp.StatusCode)
	if code := stsErrorCodePattern.FindSubmatch(response); code != nil {
		if reason = string(code[1]); reason == "IDPCommunicationError" || reason == "Throttling" {
			kind = failureTransient
		}
	}
	return nil, classifiedError{fmt.Errorf("HTTP status %d (%s)", resp.StatusCode, reason), kind}
}
