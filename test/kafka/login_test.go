package kafka

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ledgerd/test/testenv"
)

const password = "correct-horse-battery-staple"

// TestLogins: programs log in as named clients. The first node has TLS, the second has none.
func TestLogins(t *testing.T) {
	t.Parallel()
	c, authority := newNetwork(t, 2, "--apps", "topics,access", "--chain=false").apart(), testenv.NewAuthority(t)
	secure, plain := c.nodes[0], c.nodes[1]
	cert, key := authority.Issue("node")
	secure.Env = append(secure.Env, "LEDGERD_TOPICS_CERT="+cert, "LEDGERD_TOPICS_KEY="+key)
	c.start()
	for name, rights := range map[string]string{
		"boss":    "topics:admin",
		"billing": "topics:write:topic/billing.*,topics:read:group/billing-*,topics:write:transaction/billing-*",
	} {
		c.Must("clients", "add", name, rights, "--password-file", tempFile(t, password), "--cert", authority.File, "--home", secure.Home)
	}
	boss := secure.client(t, kgo.DialTLSConfig(authority.Client("boss")))
	cert, key = authority.Issue("boss")

	tests := map[string]func(*testing.T){
		"rights": func(t *testing.T) { testRights(t, boss, plain) },
		// Only two tests of franz-go use SCRAM, and without TLS. The others show a certificate.
		"franz-go": func(t *testing.T) {
			tests := testenv.Size(nil, []string{"TestClient_Produce", "TestGroupSimple"}, slices.Concat(franzTests, franzChains))
			tests = slices.DeleteFunc(tests, func(name string) bool { return name == "TestIssue769" }) // its dialer has no TLS
			runFranz(t, []string{secure.address}, 20_000, append(tests, "TestSCRAMAuth", "TestSCRAMAuthBadCredentials"),
				fmt.Sprintf("KGO_TEST_TLS=ca:%s,cert:%s,key:%s", authority.File, cert, key), "KGO_TEST_SCRAM=boss:"+password, "KGO_TEST_SCRAM_SEEDS="+plain.address)
		},
	}
	for _, l := range []login{
		{plain, "SASL_PLAINTEXT", "SCRAM-SHA-256"}, {secure, "SASL_SSL", "SCRAM-SHA-512"}, {secure, "SASL_SSL", "PLAIN"}, {secure, "SSL", ""},
	} {
		for client, program := range map[string]func(*testing.T) []string{"kcat": kcat, "kafka-python": kafkaPython} {
			name := client + "-" + l.protocol + "-" + l.mechanism
			tests[name] = func(t *testing.T) {
				command, env := append(program(t), l.at.address, name), l.variables(t, authority.File, cert, key)
				createTopic(t, boss, name, 1)
				must(output(t, env, command, "produce", "none"))(t)
				require.Equal(t, lines(batch(name, "none")), must(output(t, env, command, "consume", 10))(t))
			}
		}
	}
	together(t, tests)
}

// A login is a way to prove the name boss.
type login struct {
	at                  *node
	protocol, mechanism string // no mechanism: by a certificate
}

// variables returns the environment that makes kcat.sh and kafka_python.py log in.
func (l login) variables(t *testing.T, authority, cert, key string) []string {
	settings := [][3]string{{"security.protocol", "security_protocol", l.protocol}, {"ssl.ca.location", "ssl_cafile", authority}}
	if l.mechanism == "" {
		settings = append(settings, [][3]string{{"ssl.certificate.location", "ssl_certfile", cert}, {"ssl.key.location", "ssl_keyfile", key}}...)
	} else {
		settings = append(settings, [][3]string{
			{"sasl.mechanism", "sasl_mechanism", l.mechanism}, {"sasl.username", "sasl_plain_username", "boss"}, {"sasl.password", "sasl_plain_password", password},
		}...)
	}
	kcat, python := "", map[string]string{}
	for _, s := range settings {
		kcat, python[s[1]] = kcat+s[0]+"="+s[2]+"\n", s[2]
	}
	return []string{"KCAT_CONFIG=" + tempFile(t, kcat), "KAFKA_LOGIN=" + string(must(json.Marshal(python))(t))}
}

// testRights: a client with rights for a prefix works there, and gets Kafka's errors elsewhere.
func testRights(t *testing.T, boss *kgo.Client, at *node) {
	ctx := testenv.Context(t)
	billing := func(opts ...kgo.Opt) *kgo.Client {
		return at.client(t, append(opts, kgo.SASL(scram.Auth{User: "billing", Pass: password}.AsSha512Mechanism()))...)
	}
	createTopic(t, boss, "billing.in", 1)
	createTopic(t, boss, "salaries", 1)
	testenv.Retry(t, "the node knows the client", func() error { return billing().Ping(ctx) })

	producer := billing(kgo.TransactionalID("billing-1"))
	require.NoError(t, producer.BeginTransaction())
	produce(t, producer, batch("billing.in", "invoice")...)
	require.NoError(t, producer.EndTransaction(ctx, kgo.TryCommit))
	member := billing(kgo.ConsumerGroup("billing-1"), kgo.ConsumeTopics("billing.in"))
	require.NoError(t, member.CommitRecords(ctx, consume(t, member, 10)...))

	admin := kadm.NewClient(billing())
	assert.Equal(t, []string{"billing.in"}, must(admin.ListTopics(ctx))(t).Names())
	assert.ErrorIs(t, billing().ProduceSync(ctx, message("salaries", "k", "")).FirstErr(), kerr.TopicAuthorizationFailed)
	assert.ErrorIs(t, billing(kgo.ConsumeTopics("salaries")).PollFetches(ctx).Err(), kerr.TopicAuthorizationFailed)
	assert.ErrorIs(t, billing(kgo.ConsumerGroup("other"), kgo.ConsumeTopics("billing.in")).PollFetches(ctx).Err(), kerr.GroupAuthorizationFailed)
	_, _, err := billing(kgo.TransactionalID("other")).ProducerID(ctx)
	assert.ErrorIs(t, err, kerr.TransactionalIDAuthorizationFailed)
	_, err = admin.DeleteTopic(ctx, "billing.in")
	assert.ErrorIs(t, err, kerr.TopicAuthorizationFailed)

	assert.ErrorIs(t, at.client(t, kgo.SASL(scram.Auth{User: "billing", Pass: "wrong"}.AsSha256Mechanism())).Ping(ctx), kerr.SaslAuthenticationFailed)
	assert.Error(t, at.client(t, kgo.RequestRetries(0)).Ping(ctx), "without a login")
}

func tempFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}
