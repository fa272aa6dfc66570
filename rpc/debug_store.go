package rpc

import (
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rlp"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
)

// debugStoreAPI has the debug_ methods that return the encodings of stored data.
type debugStoreAPI struct{ *node }

// GetRawHeader returns the RLP of a header.
func (api *debugStoreAPI) GetRawHeader(ref gethrpc.BlockNumberOrHash) (hexutil.Bytes, error) {
	h, err := api.chain.HeaderOf(&ref)
	if err != nil {
		return nil, err
	}
	return rlp.EncodeToBytes(api.backend.Sealed(h))
}

// GetRawBlock returns the RLP of a block.
func (api *debugStoreAPI) GetRawBlock(ctx context.Context, ref gethrpc.BlockNumberOrHash) (hexutil.Bytes, error) {
	b, err := api.chain.BlockOf(ctx, ref)
	if err != nil {
		return nil, err
	}
	return rlp.EncodeToBytes(b.WithSeal(api.backend.Sealed(b.Header())))
}

// GetRawReceipts returns the receipts of a block in their EIP-2718 encoding.
func (api *debugStoreAPI) GetRawReceipts(ctx context.Context, ref gethrpc.BlockNumberOrHash) ([]hexutil.Bytes, error) {
	h, err := api.chain.HeaderOf(&ref)
	if err != nil {
		return nil, err
	}
	if err := api.chain.CheckBody(h.Number.Uint64()); err != nil {
		return nil, err
	}
	receipts, err := api.backend.ReceiptsByHash(ctx, h.Hash())
	if err != nil {
		return nil, err
	}
	encoded := []hexutil.Bytes{}
	for _, r := range receipts {
		b, err := r.MarshalBinary()
		if err != nil {
			return nil, err
		}
		encoded = append(encoded, b)
	}
	return encoded, nil
}

// GetRawBlockAccessList returns an error for every known block, because Osaka has no block access
// lists (EIP-7928).
func (api *debugStoreAPI) GetRawBlockAccessList(ref gethrpc.BlockNumberOrHash) (hexutil.Bytes, error) {
	if _, err := api.chain.HeaderOf(&ref); err != nil {
		return nil, err
	}
	return nil, errNoBlockAccessList
}

// GetRawTransaction returns the EIP-2718 encoding of an included or pending transaction, "0x" if
// there is none.
func (api *debugStoreAPI) GetRawTransaction(ctx context.Context, hash common.Hash) (hexutil.Bytes, error) {
	return (&blockAPI{api.node}).GetRawTransactionByHash(ctx, hash)
}

// GetBadBlocks returns an empty list. An ordered batch never makes a bad block.
func (api *debugStoreAPI) GetBadBlocks() []struct{} { return []struct{}{} }

// Preimage returns the data with a given Keccak-256 hash, if it is the code of a contract, a
// transaction or a header. The node does not record data that contracts hash.
func (api *debugStoreAPI) Preimage(ctx context.Context, hash common.Hash) (hexutil.Bytes, error) {
	if h := api.backend.HeaderByHash(hash); h != nil {
		return rlp.EncodeToBytes(api.backend.Sealed(h))
	}
	if code := api.backend.Code(hash); len(code) > 0 {
		return code, nil
	}
	if in, err := api.backend.Transaction(ctx, hash); in != nil || err != nil {
		return encodeIncluded(in, err)
	}
	return nil, errors.New("unknown preimage")
}
