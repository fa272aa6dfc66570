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
	for _, password := range []string{"qq/qq", "qq?qq", "qq#qq", "%qq", "qq&qq/", `qq"qq/`, "qq qq/"} {
		_, err := url.Parse("https://user:" + password + "@node")
		require.Error(t, err)
		assert.NotContains(t, hideSecrets(err.Error()), "qq")
	}
}
