>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["0x1","0x1",false]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x1","toBlock":"0x1","blockHash":"0xaf41e4f3b54d121d2f782536e4465eb5404db255b9724a8d8fbeba876f5036d1","transactions":"0x1","logEntries":"0x0","executed":"0x0","stateRoots":"0x0"}}
