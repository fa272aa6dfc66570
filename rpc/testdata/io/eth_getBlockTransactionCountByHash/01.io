>> {"id":1,"jsonrpc":"2.0","method":"eth_getBlockTransactionCountByHash","params":["0xdb5e9f3902afb23de9884fdc0de057d30e25d11957dc0c5ba79e88999c04ae53"]}
<< {"jsonrpc":"2.0","id":1,"result":"0x6"}
