package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/net/http/httpproxy"

	"ledgerd/consensus/engine"
)

// CheckCredentials returns an error unless source is a value of engine.Login.Credentials.
func CheckCredentials(source string) error {
	_, err := credentialsOf(engine.Login{Credentials: source}, "")
	return err
}

// credentialsOf returns the one source that a login names. The machine's credentials are never a
// default, because other organisations may choose the address of a log's bucket.
func credentialsOf(login engine.Login, region string) (*credentials.Credentials, error) {
	switch login.Credentials {
	case "":
		return credentials.NewStaticV4(login.User, login.Password, ""), nil
	case "environment":
		return credentials.NewEnvAWS(), nil
	case "profile":
		return credentials.NewFileAWSCredentials("", ""), nil
	case "role":
		return credentials.New(&credentials.IAM{Region: region}), nil
	}
	return nil, errors.New(`want "environment", "profile" or "role"`)
}

// keys returns the credentials for a request. It renews temporary ones before they expire.
func (c *Client) keys(ctx context.Context) (credentials.Value, error) {
	keys, err := c.credentials.GetWithContext(&credentials.CredContext{Client: c.issuer, Context: ctx})
	if err == nil && c.source != "" && (keys.AccessKeyID == "" || keys.SecretAccessKey == "") {
		err = errors.New("the access key or the secret key is missing")
	}
	if err != nil {
		return keys, fmt.Errorf("credentials of the %s: %w", c.source, err)
	}
	return keys, nil
}

// issuerClient returns the client that fetches temporary credentials. Only services of the machine itself
// issue them without TLS, and a proxy must not see those answers.
func issuerClient() *http.Client {
	proxies := httpproxy.FromEnvironment()
	proxies.HTTPProxy = ""
	return &http.Client{Transport: &http.Transport{Proxy: proxyOf(proxies), DisableKeepAlives: true}}
}

func proxyOf(c *httpproxy.Config) func(*http.Request) (*url.URL, error) {
	choose := c.ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return choose(r.URL) }
}
