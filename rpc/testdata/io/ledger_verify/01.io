>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["earliest","latest"]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x0","toBlock":"0x2","blockHash":"0xdafb6d6d9ec44ba9a8ccd08d870827e5892fe7b7d32acdf5f3737ccf064e95f1","transactions":"0x2","logEntries":"0x1","executed":"0x2","stateRoots":"0x2"}}
