>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["0x1","0x1",false]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x1","toBlock":"0x1","blockHash":"0xa29d619ff701975c904440accdb9e76bcc233b44b5abb4c960901a54def1737f","transactions":"0x1","logEntries":"0x0","executed":"0x0","stateRoots":"0x0"}}
