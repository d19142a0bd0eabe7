# EC36: nanoseconds do not fit a double.  A tag's time that went through a number of 53 bits is another
# tag, so in JSON it is decimal text under one narrow pattern, and in MessagePack an integer.
nanotime: 1764655200123456789
through_a_double: 1764655200123456768
json:
  - {document: '{"t":1764655200123456789}', error: tag_not_string}
  - {document: '{"t":1764655200123456789.0}', error: tag_not_string}
  - {document: '{"t":null}', error: tag_not_string}
  - {document: '{"t":true}', error: tag_not_string}
  - {document: '{"t":["1"]}', error: tag_not_string}
  - {document: '{"t":"1764655200123456789"}', nanotime: 1764655200123456789}
  - {document: '{"t":"0"}', nanotime: 0}
  - {document: '{"t":"9223372036854775807"}', nanotime: 9223372036854775807}
  - {document: '{"t":"9223372036854775808"}', error: bad_tag}    # one beyond 63 bits
  - {document: '{"t":"9999999999999999999"}', error: bad_tag}    # nineteen digits, still beyond
  - {document: '{"t":"10000000000000000000"}', error: bad_tag}
  - {document: '{"t":"1764655200123456789.0"}', error: bad_tag}
  - {document: '{"t":"1e18"}', error: bad_tag}
  - {document: '{"t":"+1764655200123456789"}', error: bad_tag}
  - {document: '{"t":"-1"}', error: bad_tag}
  - {document: '{"t":"-0"}', error: bad_tag}
  - {document: '{"t":"01764655200123456789"}', error: bad_tag}
  - {document: '{"t":"00"}', error: bad_tag}
  - {document: '{"t":"1_764_655_200_123_456_789"}', error: bad_tag}
  - {document: '{"t":" 17"}', error: bad_tag}
  - {document: '{"t":"17\n"}', error: bad_tag}
  - {document: '{"t":"0x11"}', error: bad_tag}
  - {document: '{"t":""}', error: bad_tag}
  - {document: '{"t":"\u0661\u0667\u0666\u0664"}', error: bad_tag}    # Arabic-Indic digits
  - {document: '{"t":"\uff11\uff17"}', error: bad_tag}                # full-width digits
msgpack: {int64: accept, uint64_above_int63: refuse, float: refuse}
