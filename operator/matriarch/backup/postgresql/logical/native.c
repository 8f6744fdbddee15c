/*
 * The inner loops of backups: the sums over rows (row_checksum.py) and the checksums of pages (page_checksums.py), which numpy
 * does where this was not compiled, 4 to 7 times slower; and the rows of a COPY (copy_reader.py).
 *
 *     cc -O2 -shared -fPIC -o PREFIX/lib/matriarch/native-SHA.so native.c
 *
 * SHA: the first 12 hex digits of this file's SHA-256, so that what was made from other sources is never loaded.
 */
#define _GNU_SOURCE
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "words are read in the order in which the machine has them"
#endif

#define P UINT64_C(0x9E3779B97F4A7C15)
#define Q UINT64_C(0xC2B2AE3D27D4EB4F)
#define R UINT64_C(0x165667B19E3779F9)
#define LONG 1024

static uint64_t
mix(uint64_t h)
{
	h = (h ^ h >> 30) * UINT64_C(0xBF58476D1CE4E5B9);
	h = (h ^ h >> 27) * UINT64_C(0x94D049BB133111EB);
	return h ^ h >> 31;
}

static uint64_t
word(uint64_t h, const unsigned char *at)
{
	uint64_t	w;

	memcpy(&w, at, sizeof w);
	h = (h ^ w) * P;
	return (h ^ h >> 32) * Q;
}

/* What is left behind a line's whole words, as a word with zeros behind it: by its last 8 bytes, where it has them. */
static uint64_t
last(uint64_t h, const unsigned char *line, size_t size)
{
	uint64_t	w = 0;
	size_t		left = size % 8;

	if (size < 8)
		memcpy(&w, line, size);
	else
	{
		memcpy(&w, line + size - 8, sizeof w);
		w >>= 8 * (8 - left);
	}
	h = (h ^ w) * P;
	return (h ^ h >> 32) * Q;
}

/* Lines that wait for each other: a word's hash needs the one before it, and a processor has time for another line's. */
#define TOGETHER 4

struct lines
{
	const unsigned char *line[TOGETHER];
	size_t		size[TOGETHER];
	int			count;
};

/* The rest of a line, from `at` on, whose words before that came to `h`. */
static void
end(uint64_t *sums, const unsigned char *line, size_t size, size_t at, uint64_t h)
{
	for (; at + 8 <= size; at += 8)
		h = word(h, line + at);
	if (at < size)
		h = last(h, line, size);
	sums[0]++;
	sums[1] += mix(h);
	sums[2] += mix(h ^ R);
}

/* Adds all lines that wait to `sums` (rows, low, high). */
static void
sum(uint64_t *sums, struct lines *some)
{
	const unsigned char **line = some->line;
	size_t	   *size = some->size,
				at = 0;

	if (some->count == TOGETHER)
	{
		uint64_t	a = (size[0] + 1) * P,
					b = (size[1] + 1) * P,
					c = (size[2] + 1) * P,
					d = (size[3] + 1) * P;
		size_t		least = size[0];

		for (int n = 1; n < TOGETHER; n++)
			least = size[n] < least ? size[n] : least;
		for (; at + 8 <= least; at += 8)
		{
			a = word(a, line[0] + at);
			b = word(b, line[1] + at);
			c = word(c, line[2] + at);
			d = word(d, line[3] + at);
		}
		end(sums, line[0], size[0], at, a);
		end(sums, line[1], size[1], at, b);
		end(sums, line[2], size[2], at, c);
		end(sums, line[3], size[3], at, d);
	}
	else
		for (int n = 0; n < some->count; n++)
			end(sums, line[n], size[n], 0, (size[n] + 1) * P);
	some->count = 0;
}

/* A line of LONG bytes at most, without its newline, which stays where it is until the lines are summed up. */
static void
add(uint64_t *sums, struct lines *some, const unsigned char *line, size_t size)
{
	some->line[some->count] = line;
	some->size[some->count] = size;
	if (++some->count == TOGETHER)
		sum(sums, some);
}

/* Lines that were hashed elsewhere. */
void
matriarch_mixed(const uint64_t *hashes, size_t count, uint64_t *sums)
{
	sums[0] += count;
	for (size_t n = 0; n < count; n++)
	{
		sums[1] += mix(hashes[n]);
		sums[2] += mix(hashes[n] ^ R);
	}
}

/*
 * All lines of `text` that end before `end`. `sums` (rows, low, high, lines that begin as a COPY command does) is added
 * to. Where lines longer than LONG begin and end is written to `longs`, which has room for end / LONG of them, and how
 * many there are to `*count`: they are not in the first three sums. Returns where the first line begins that does not end.
 */
size_t
matriarch_rowsum(const unsigned char *text, size_t end, uint64_t *sums, uint64_t *longs, size_t *count)
{
	size_t		start = 0;
	const unsigned char *newline;
	struct lines some = {.count = 0};

	*count = 0;
	while (start < end && (newline = memchr(text + start, '\n', end - start)) != NULL)
	{
		size_t		size = newline - (text + start);

		sums[3] += size >= 5 && memcmp(text + start, "COPY ", 5) == 0;
		if (size > LONG)
		{
			longs[2 * *count] = start;
			longs[2 * *count + 1] = start + size;
			++*count;
		}
		else
			add(sums, &some, text + start, size);
		start += size + 1;
	}
	sum(sums, &some);
	return start;
}

/*
 * Whole rows out of CopyData messages, moved to the beginning of `buffer` and added to `sums` and `longs` as above (from
 * `buffer` on). `*kept`: their bytes. Returns where something else begins: another message, one that is not whole, or a row
 * that is no line.
 */
size_t
matriarch_copydata(unsigned char *buffer, size_t size, size_t *kept, uint64_t *sums, uint64_t *longs, size_t *count)
{
	size_t		at = 0,
				out = 0;
	struct lines some = {.count = 0};

	*count = 0;
	while (size - at >= 5 && buffer[at] == 'd')
	{
		const unsigned char *row = buffer + at + 5;
		size_t		length = (size_t) buffer[at + 1] << 24 | buffer[at + 2] << 16 | buffer[at + 3] << 8 | buffer[at + 4];

		if (length < 4 || length - 4 > size - at - 5)
			break;
		length -= 4;
		if (length > 0)
		{
			if (memchr(row, '\n', length) != row + length - 1)
				break;
			memmove(buffer + out, row, length);
			if (length - 1 > LONG)
			{
				longs[2 * *count] = out;
				longs[2 * *count + 1] = out + length - 1;
				++*count;
			}
			else
				add(sums, &some, buffer + out, length - 1);
		}
		out += length;
		at += 5 + length;
	}
	sum(sums, &some);
	*kept = out;
	return at;
}

#define PAGE 8192
#define LANES 32
#define PRIME 16777619u

static const uint32_t offsets[LANES] = {
	0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
	0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
	0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
	0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
};

static void
round_of(uint32_t *sums, const uint32_t *words)
{
	for (int lane = 0; lane < LANES; lane++)
	{
		uint32_t	t = sums[lane] ^ words[lane];

		sums[lane] = t * PRIME ^ t >> 17;
	}
}

/* The checksum that each of `count` whole pages should carry; `blocks` are their numbers within their relations. */
void
matriarch_checksums(const unsigned char *pages, size_t count, const uint32_t *blocks, uint16_t *found)
{
	for (size_t page = 0; page < count; page++, pages += PAGE)
	{
		uint32_t	sums[LANES],
					words[LANES],
					folded = blocks[page];

		memcpy(sums, offsets, sizeof sums);
		for (size_t row = 0; row < PAGE / sizeof words; row++)
		{
			memcpy(words, pages + row * sizeof words, sizeof words);
			if (row == 0)
				words[2] &= 0xFFFF0000;	/* the field itself counts as zero */
			round_of(sums, words);
		}
		memset(words, 0, sizeof words);
		round_of(sums, words);
		round_of(sums, words);
		for (int lane = 0; lane < LANES; lane++)
			folded ^= sums[lane];
		found[page] = (uint16_t) (folded % 65535 + 1);
	}
}
