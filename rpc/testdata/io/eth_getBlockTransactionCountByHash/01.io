>> {"id":1,"jsonrpc":"2.0","method":"eth_getBlockTransactionCountByHash","params":["0x534eeb4b3896692bd269b5655677312d6cd9ef066c01e415fdd828d871a72a63"]}
<< {"jsonrpc":"2.0","id":1,"result":"0x6"}
