>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["0x1","0x1",false]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x1","toBlock":"0x1","blockHash":"0x44fa2e8b5a4573aef71c58e4886dc67fced944eb09d80bc2d06d1e642c46f46b","transactions":"0x1","logEntries":"0x0","executed":"0x0","stateRoots":"0x0"}}
