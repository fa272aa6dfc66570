package rpc

import (
	"bytes"
	"encoding/json"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	"ledgerd/rpc/ethjson"
)

// announcement is a head with its encodings. Each encoding is made when the first subscriber needs
// it, and all subscribers and their queues share it.
type announcement struct {
	ledger.HeadEvent
	node  *node
	index logIndex

	header          json.RawMessage
	logs            []json.RawMessage
	forms           []*ethjson.Receipt
	receipts        []json.RawMessage
	allReceipts     []json.RawMessage // one message, or none
	haveAllReceipts bool
}

func newAnnouncement(ev ledger.HeadEvent, n *node) *announcement {
	return &announcement{
		HeadEvent: ev, node: n, index: logIndex{logs: ev.Logs},
		logs: make([]json.RawMessage, len(ev.Logs)), receipts: make([]json.RawMessage, len(ev.Receipts)),
	}
}

func (a *announcement) encodedHeader() json.RawMessage {
	if a.header == nil {
		a.header = ethjson.Encode(a.node.chain.Forms.Header(a.Block.Header()))
	}
	return a.header
}

func (a *announcement) encodedLog(i int) json.RawMessage {
	if a.logs[i] == nil {
		a.logs[i] = ethjson.Encode(a.Logs[i])
	}
	return a.logs[i]
}

func (a *announcement) receiptForms() []*ethjson.Receipt {
	if a.forms == nil {
		a.forms = a.node.chain.Forms.Receipts(a.Receipts, a.Block.Transactions())
	}
	return a.forms
}

func (a *announcement) encodedReceipt(i int) json.RawMessage {
	if a.receipts[i] == nil {
		a.receipts[i] = ethjson.Encode(a.receiptForms()[i])
	}
	return a.receipts[i]
}

// encodedReceipts returns the list of all receipts as one message, or none if there are no
// receipts.
func (a *announcement) encodedReceipts() []json.RawMessage {
	if !a.haveAllReceipts {
		all := make([]json.RawMessage, len(a.receipts))
		for i := range all {
			all[i] = a.encodedReceipt(i)
		}
		a.allReceipts, a.haveAllReceipts = listed(all), true
	}
	return a.allReceipts
}

// listed joins several messages into one, and returns none for none.
func listed(messages []json.RawMessage) []json.RawMessage {
	if len(messages) == 0 {
		return nil
	}
	parts := make([][]byte, len(messages))
	for i, m := range messages {
		parts[i] = m
	}
	list := append([]byte{'['}, bytes.Join(parts, []byte{','})...)
	return []json.RawMessage{append(list, ']')}
}

// pendingAnnouncement is a group of new transactions of the pool with their encodings.
type pendingAnnouncement struct {
	transactions []*types.Transaction
	forms        *ethjson.Forms

	hashes, full []json.RawMessage
}

func (a *pendingAnnouncement) encodedHashes() []json.RawMessage {
	if a.hashes == nil {
		a.hashes = make([]json.RawMessage, len(a.transactions))
		for i, tx := range a.transactions {
			a.hashes[i] = ethjson.Encode(tx.Hash())
		}
	}
	return a.hashes
}

func (a *pendingAnnouncement) encodedTransactions() []json.RawMessage {
	if a.full == nil {
		a.full = make([]json.RawMessage, len(a.transactions))
		for i, tx := range a.transactions {
			a.full[i] = ethjson.Encode(a.forms.Pending(tx))
		}
	}
	return a.full
}
