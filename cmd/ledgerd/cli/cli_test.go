package cli

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestHideSecrets(t *testing.T) {
	for text, want := range map[string]string{
		`Post "https://node:8545/?a=1&access_token=secret": EOF`: `Post "https://node:8545/?a=1&access_token=…": EOF`,
		`node:8545?apiKey=secret&b=2`:                            `node:8545?apiKey=…&b=2`,
		`dial ws://secret@node/ for a@b`:                         `dial ws://…@node/ for a@b`,
		`parse "HTTP://user:se/cr@t@node": invalid port`:         `parse "HTTP://…": invalid port`,
		`https://s3/bucket/prefix?list-type=2 of KEY@HOST`:       `https://s3/bucket/prefix?list-type=2 of KEY@HOST`,
	} {
		assert.Equal(t, want, hideSecrets(text))
	}
	const provider = "https://a-long-name-of-a-node.example/v3/0123456789abcdef0123456789abcdef"
	for _, args := range [][]string{{"--rpc", provider, "--json"}, {"--rpc=" + provider + "/"}, {"ws://node", provider + "|x?a=1"}, {"https://node?jwt=0123456789abcdef0123456789abcdef"}} {
		assert.Equal(t, `Post "https://a-long-name-of-a-node.example/v3/…": EOF`, hideSecrets(`Post "`+provider+`": EOF`, args...))
	}
	assert.Equal(t, provider, hideSecrets(provider, "--home", "/v3/0123456789abcdef0123456789abcdef"), "the user has not given this URL")
	for _, password := range []string{"qq/qq", "qq?qq", "qq#qq", "%qq", "qq&qq/", `qq"qq/`, "qq qq/"} {
		_, err := url.Parse("https://user:" + password + "@node")
		require.Error(t, err)
		assert.NotContains(t, hideSecrets(err.Error()), "qq")
	}
}

func TestCheckURL(t *testing.T) {
	for _, text := range []string{"wss://node", "https://user:p%2F@[::1]:8545/a?access_token=b%40#c"} {
		assert.NoError(t, CheckURL("--rpc", text))
	}
	for _, text := range []string{
		"user:qq@node:8545", "htps://user:qq@node", "https:/user:qq@node", "HTTPS://user:qq qq@node", "http://qq/qq@node", "http://user:1#qq@node",
		"http://user:p@qq/qq@node", "http://user:p@[qq]/x@node", "http://user:qq", "http://node?token=qq qq", `http://node?token=qq"qq`, "http://",
	} {
		if err := CheckURL("--rpc", text); assert.Error(t, err, text) {
			assert.NotContains(t, err.Error(), "qq")
		}
	}
}
