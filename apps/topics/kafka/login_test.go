package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (c *client) logIn(mechanism, message string) error {
	if code := ask[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}).ErrorCode; code != 0 {
		return kerr.ErrorForCode(code)
	}
	return kerr.ErrorForCode(ask[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(message)}).ErrorCode)
}

func (n *node) as(name, rights string) *client {
	token := n.Clients.Token(name, rights)
	c := n.dial()
	require.NoError(n, c.logIn(plain, "\x00"+name+"\x00"+token))
	return c
}

func TestLogin(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	token, other := n.Clients.Token("app", "topics:admin"), n.Clients.Token("wallet", "ledger:write")

	for _, frame := range [][]byte{frameOf(&kmsg.MetadataRequest{}), withLength(maxLoginBytes+1, 0, 0)} {
		stranger := n.dial() // invariant 3
		stranger.Write(frame)
		stranger.closed()
	}
	for _, message := range []string{"\x00app\x00wrong password", "\x00app\x00" + other, "root\x00app\x00" + token, "\x00wallet\x00" + other, "\x00app\x00", ""} {
		c := n.dial()
		require.ErrorIs(t, c.logIn(plain, message), kerr.SaslAuthenticationFailed, "%q", message)
		c.closed()
	}

	c := n.dial()
	require.ErrorIs(t, c.logIn("GSSAPI", ""), kerr.UnsupportedSaslMechanism)
	require.NoError(t, c.logIn(oauthBearer, "n,,\x01auth=Bearer "+token+"\x01\x01"))
	require.NoError(t, c.create("a", 1))
	n.Clients.Revoke("app")
	c.closed()

	n.From("192.0.2.1")
	require.ErrorIs(t, n.dial().logIn(plain, ""), kerr.UnsupportedSaslMechanism, "the password would cross the network")
}

func TestRightsByPrefix(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	admin := n.as("admin", "topics:admin")
	for _, name := range []string{"billing.in", "orders", "secret"} {
		require.NoError(t, admin.create(name, 1))
		require.NoError(t, admin.commit("billing-1", name, 0))
	}
	require.NoError(t, admin.commit("hidden", "orders", 0))
	c := n.as("billing", "topics:write:topic/billing.*,topics:read:topic/orders,topics:read:group/billing-*,topics:write:transaction/billing")

	require.NoError(t, c.produce(production("billing.in", batchOf(nil))))
	_, err := c.fetch("orders", 0)
	require.NoError(t, err)
	require.NoError(t, c.commit("billing-2", "orders", 0))
	require.ErrorIs(t, c.produce(production("orders", batchOf(nil))), kerr.TopicAuthorizationFailed)
	require.ErrorIs(t, c.create("billing.out", 1), kerr.TopicAuthorizationFailed)
	require.ErrorIs(t, c.commit("hidden", "orders", 1), kerr.GroupAuthorizationFailed)
	require.ErrorIs(t, c.commit("billing-2", "secret", 1), kerr.TopicAuthorizationFailed)
	for _, name := range []string{"secret", "absent"} { // the answer does not show which one exists
		_, err = c.fetch(name, 0)
		require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
	}

	var names []string
	for _, topic := range ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 12}).Topics {
		names = append(names, *topic.Topic)
	}
	for _, group := range ask[*kmsg.ListGroupsResponse](c, &kmsg.ListGroupsRequest{}).Groups {
		names = append(names, group.Group)
	}
	for _, topic := range c.offsets("billing-1").Topics {
		names = append(names, topic.Topic)
	}
	require.Equal(t, []string{"billing.in", "orders", "billing-1", "billing-2", "billing.in", "orders"}, names)

	secret := ask[*kmsg.MetadataResponse](admin, &kmsg.MetadataRequest{Version: 12}).Topics[2].TopicID
	byID := ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: secret}}}).Topics[0]
	require.Equal(t, kerr.TopicAuthorizationFailed.Code, byID.ErrorCode)
	require.Nil(t, byID.Topic)

	for code, r := range map[int16]*kmsg.InitProducerIDRequest{
		0: {TransactionalID: new("billing"), TransactionTimeoutMillis: 1000},
		kerr.TransactionalIDAuthorizationFailed.Code: {TransactionalID: new("other"), TransactionTimeoutMillis: 1000},
	} {
		require.Equal(t, code, ask[*kmsg.InitProducerIDResponse](c, r).ErrorCode)
	}
	require.Equal(t, kerr.GroupAuthorizationFailed.Code, ask[*kmsg.JoinGroupResponse](c, joining("hidden")).ErrorCode)
	require.Equal(t, kerr.GroupAuthorizationFailed.Code, c.offsets("hidden").ErrorCode)
	require.Equal(t, kerr.GroupAuthorizationFailed.Code, ask[*kmsg.DeleteGroupsResponse](c, &kmsg.DeleteGroupsRequest{Groups: []string{"billing-2"}}).Groups[0].ErrorCode)
	require.Equal(t, kerr.TopicAuthorizationFailed.Code, ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"billing.in"}}).Topics[0].ErrorCode)

	onUse := func(c *client, name string) int16 {
		return ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 1, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}).Topics[0].ErrorCode
	}
	require.Zero(t, onUse(c, "billing.new"))
	require.Equal(t, kerr.UnknownTopicOrPartition.Code, onUse(n.as("reader", "topics:read"), "new"))
	require.Equal(t, kerr.UnknownTopicOrPartition.Code, onUse(admin, "events.token_transfer"))
}
